import strandline

with strandline.open("hotel", shared=False) as writer, strandline.open("hotel", read_only=True) as reader:
    writer.append(strandline.Event("booked", "/hotel", tags="room:1"))
    print(len(reader.select(tags="room:1")))  # prints: 1
