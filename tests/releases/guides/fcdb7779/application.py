from eventsourcing.application import Application
from eventsourcing.domain import Aggregate


class Dog(Aggregate):
    def __init__(self, name):
        self.name = name


class DogSchool(Application):
    pass


with DogSchool() as school, school.recorder.subscribe() as news:
    school.save(Dog("Fido"))
    print(school.repository.get(next(news).originator_id).name)  # prints: Fido
