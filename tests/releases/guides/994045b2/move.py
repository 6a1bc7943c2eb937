from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.persistence import Tracking
from eventsourcing.system import ProcessApplication, SingleThreadedRunner, System


def move(system, old, new):
    sources, targets = (SingleThreadedRunner(system, settings).apps for settings in (old, new))
    for name, source in sources.items():
        target, last = targets[name], 0
        if target.recorder.max_notification_id():
            raise ValueError(f"the new store already has events of {name}")
        processed = {it: sources[it].recorder.max_tracking_id(name) or 0 for it in system.leads.get(name, [])}
        translated = {}
        while events := source.recorder.select_notifications(last + 1, 100):
            for event, new_id in zip(events, target.recorder.insert_events(events)):
                translated |= {follower: new_id for follower, old_id in processed.items() if event.id <= old_id}
            last = events[-1].id
        for follower, new_id in translated.items():
            targets[follower].recorder.insert_tracking(Tracking(name, new_id))
    for application in *sources.values(), *targets.values():
        application.close()


class Orders(Application):
    pass


class Billing(ProcessApplication):
    def policy(self, event, processing):
        processing.collect_events(Aggregate())


class Mailer(Billing):
    pass


def sqlite(prefix):
    files = {f"{name.upper()}_SQLITE_DBNAME": f"{prefix}-{name}.db" for name in shop.nodes}
    return {"PERSISTENCE_MODULE": "eventsourcing.sqlite", **files}


def order_ten(settings):
    with SingleThreadedRunner(shop, settings) as runner:
        runner.get(Orders).save(*(Aggregate() for _ in range(10)))
        return len(runner.get(Mailer).recorder.select_notifications(1, 100))


shop = System([[Orders, Billing, Mailer]])
strandline = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "data"}
print(order_ten(sqlite("old")), "mails")  # prints: 10 mails
move(shop, sqlite("old"), strandline)
print(order_ten(strandline), "mails")  # prints: 20 mails
move(shop, strandline, sqlite("new"))
print(order_ten(sqlite("new")), "mails")  # prints: 30 mails
