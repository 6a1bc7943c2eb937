import strandline
from strandline import Event, Query


def join(journal, course, student):
    def rule(events):
        seats, courses = (sum(tag in event.tags for event in events) for tag in (course, student))
        return [Event("joined", "/school", "{}", tags=[course, student])] if seats < 30 and courses < 3 else []

    return bool(journal.decide(Query(tags=course) | Query(tags=student), rule))


with strandline.open("school") as journal:
    print(sum(join(journal, f"course:{n}", "student:7") for n in range(8)))  # prints: 3
