import json, signal, mail, strandline

def send(event):
    invoice = json.loads(event.content)
    mail.send(invoice["to"], idempotency_key=f"invoice-{invoice['id']}")
    return strandline.Event("mail.sent", "/mailer", tags=event.tags)

mailer = strandline.open("shop").named_follower("mailer", type="invoice.issued")
signal.signal(signal.SIGTERM, lambda *_: mailer.close())
mailer.run(send)
