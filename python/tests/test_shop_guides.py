"""Runs the modules of the guides together on one store. tests/guides/together.rs does the same in Rust."""

import contextlib
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import guides
import pytest
from mailers import LONG
from read_model import catch_up
from test_erasure_guide import KEPT, SECRET, block, holders, shell

import strandline
from strandline import Query


@pytest.fixture
def sent(monkeypatch):
    sent = []
    monkeypatch.setitem(sys.modules, "mail", SimpleNamespace(send=lambda to, idempotency_key: sent.append(to)))
    return sent


@pytest.fixture
def shop(sent, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return guides.run("import addresses, customers, events, handlers, model, sales")


def mail(shop, journal):
    """Runs the mailer until it has caught up, and returns the tags of all its events."""
    with ThreadPoolExecutor() as pool:
        with contextlib.closing(journal.named_follower("mailer", type="ticket.sold", checkpoint_every=1)) as mailer:
            running = pool.submit(mailer.run, lambda event: shop.handlers.send(journal, event))
            assert mailer.wait_caught_up(LONG)
        running.result()
    return [tag for event in journal.select(type="mail.sent") for tag in event.tags]


def modelled(shop, journal):
    """Updates both read models, and returns their rows."""
    with shop.model.open_model() as sales, contextlib.closing(shop.addresses.open_model()) as addresses:
        catch_up(journal, shop.model.SALES, sales, shop.model.apply)
        catch_up(journal, shop.addresses.QUERY, addresses, shop.addresses.apply_batch)
        emails = [email for (email,) in addresses.execute("select email from emails")]
        return dict(sales.execute("select * from sales")), emails


def test_sales_retries_mails_the_read_models_and_an_erasure_agree(shop, sent, tmp_path):
    def sell(request, by="clerk-3", concert=9, customer=7, seats=2):
        return shop.sales.sell(journal, shop.events.Order(concert=concert, customer=customer, seats=seats), request, by)

    def customer(tag):
        return journal.read_state(shop.customers.customers.of(Query(tags=tag)))[0]

    with strandline.open("tickets", timeout=LONG) as journal:
        journal.append([guides.registration(7, SECRET), guides.registration(8, KEPT)])
        first = sell("web/a1")
        mails = mail(shop, journal)
        assert journal.read_state(shop.sales.sold_seats(9))[0] == 2, "a mail takes no seat"
        assert (sent, mails) == ([SECRET], [f"cause:ticket-{first}"])

        assert sell("web/a1") == first
        for other in {"concert": 10}, {"customer": 8}, {"seats": 1}:
            with pytest.raises(strandline.ReusedRequestId):
                sell("web/a1", **other)

        # The mailer gets to these two sales only after the erasure.
        sell("web/a2", seats=1)
        last = sell("desk/a1", by="clerk-4", customer=8, seats=97)
        assert len(journal.select(tags="by:clerk-3")) == 2
        assert customer("customer:7") == (SECRET, 3)
        assert modelled(shop, journal) == ({9: 100}, [SECRET, KEPT])

    shell(block("Erase"), DATA="tickets")
    with strandline.open("tickets", timeout=LONG) as journal:
        assert mail(shop, journal) == [f"cause:ticket-{first}", f"cause:ticket-{last}"]
        assert sent == [SECRET, KEPT]
        assert (customer("customer:7"), customer("customer:8")) == ((None, 3), (KEPT, 97))
        assert sell("web/a1") == first
        with pytest.raises(shop.sales.SoldOut):
            sell("desk/a2", seats=1)
        assert modelled(shop, journal) == ({9: 100}, [KEPT])
    assert not holders(tmp_path)


def test_the_unit_test_of_the_guide_passes(tmp_path):
    guides.run("import test_sales").test_sales.test_the_last_seat_is_sold_once(tmp_path)
