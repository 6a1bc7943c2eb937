# mailer.py
import json, mail

def welcome(event):
    if not event.is_erased:
        mail.send(json.loads(event.content)["email"], idempotency_key=f"welcome-{event.tags[0]}")

def mailer(journal):
    return journal.named_follower("welcome", type="guest.registered")  # call .run(welcome) on it
