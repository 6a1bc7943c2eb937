import strandline

with strandline.open("orders") as journal:
    journal.append([strandline.Event("order.placed", "/shop", '{"id":7}', tags=["order:7"])])
    print(journal.select(tags="order:7")[0].data)  # prints: b'{"id":7}'
