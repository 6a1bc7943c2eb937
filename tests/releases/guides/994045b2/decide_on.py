import strandline
from strandline import Event, Query, States

counts = States(0, lambda count, event: count + 1)


def join(journal, course, student):
    def rule(seats, courses):
        return [Event("joined", "/school", "{}", tags=[course, student])] if seats < 30 and courses < 3 else []

    return bool(journal.decide_on([counts.of(Query(tags=course)), counts.of(Query(tags=student))], rule))


with strandline.open("school") as journal:
    print(sum(join(journal, f"course:{n}", "student:7") for n in range(8)))  # prints: 3
    print(journal.read_state(counts.of(Query(tags="course:0")))[0])  # prints: 1
