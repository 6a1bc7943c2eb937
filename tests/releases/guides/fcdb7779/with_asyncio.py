import asyncio

import strandline


async def main():
    with strandline.open("cafe") as journal:
        order = strandline.Event("ordered", "/shop", "tea")
        await journal.append_async([order])
        await journal.decide_async(strandline.Query(), lambda events: [order] if len(events) < 2 else [])
        print([event.seq async for event in journal.follow(timeout=0)])  # prints: [1, 2]


asyncio.run(main())
