# guests.py
import json, strandline

def fold(guest, event):
    if event.type == "guest.registered":
        return guest | {"email": None if event.is_erased else json.loads(event.content)["email"]}
    if event.type == "guest.paid":
        return guest | {"balance": guest["balance"] + json.loads(event.content)["amount"]}
    return guest

guests = strandline.States({"email": None, "balance": 0}, fold)
