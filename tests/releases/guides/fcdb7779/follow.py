import strandline

with strandline.open("shop") as journal:
    saved = 0
    for order in "tea", "milk":
        journal.append([strandline.Event("ordered", "/shop", order)])
        for event in journal.follow(type="ordered", after=saved, timeout=0):
            saved = event.position
            print(event.data.decode())  # prints: tea
            # prints: milk
