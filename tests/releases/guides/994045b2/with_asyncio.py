import asyncio

import strandline

counts = strandline.States(0, lambda count, event: count + 1)


async def main():
    with strandline.open("cafe") as journal:
        order = strandline.Event("ordered", "/shop", "tea")
        await journal.append_async([order])
        await journal.decide_on_async(counts.of(strandline.Query()), lambda count: [order] if count < 2 else [])
        print([event.seq async for event in journal.follow(timeout=0)])  # prints: [1, 2]


asyncio.run(main())
