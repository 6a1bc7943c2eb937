import strandline

with strandline.open("bank") as journal:
    journal.append([strandline.Event("credited", "/accounts/7", b"50")])
    print(sum(int(event.data) for event in journal.select(source="/accounts/7")))  # prints: 50
