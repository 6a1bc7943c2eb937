"""The server, the routes and the client of one test."""

import contextlib
import tempfile
from asyncio import sleep, to_thread
from pathlib import Path
from typing import NamedTuple

from servers import Served

import strandline

from .clients import Client, until
from .proxies import RealProxy
from .relays import Relay
from .wires import Wire


class Route(NamedTuple):
    """The way from one address of a client to the server."""

    wire: Wire
    proxy: RealProxy | None
    relays: list[Relay]

    @property
    def relay(self):
        (relay,) = self.relays
        return relay

    @property
    def host(self):
        """The listener that stands for the machine of the server."""
        return self.relay if self.proxy else self.wire


def stored_sources(address):
    with strandline.open(address, timeout=600) as journal:
        return [event.source for event in journal.select()]


class Scenario(contextlib.AsyncExitStack):
    def __init__(self, language, proxy):
        super().__init__()
        self._language = language
        self._proxy = proxy
        self._routes = []
        self._clients = []

    async def run(self, row):
        async with self:
            self.server = Served(self._new_folder())
            self.push(self.server)
            await to_thread(self.server.__enter__)
            self.push_async_callback(to_thread, self.server.kill)
            await row(self)
            await self._check()

    async def route(self, backends=1, proxy_timeout=60):
        """Adds an address. Several backends are nodes behind a balancer."""
        port = self.server.reserve_port
        relays = [Relay(port(), self.server.address, is_node=backends > 1) for _ in range(backends)]
        for relay in relays:
            await self.enter_async_context(relay)
        targets = [relay.address for relay in relays]

        proxy = None
        if self._proxy:
            proxy = RealProxy(self._proxy, self.server, self._new_folder(), targets, proxy_timeout)
            await proxy.start()
            self.push_async_callback(to_thread, proxy.stop)
            targets = [proxy.address]

        wire = await self.enter_async_context(Wire(port(), targets))
        self._routes.append(Route(wire, proxy, relays))
        return self._routes[-1]

    async def new_client(self, path="", **options):
        """Returns a client of all addresses that has sent nothing."""
        addresses = [f"http://{route.wire.address}{path}" for route in self._routes]
        client = await self.enter_async_context(Client(self._language, addresses, **options))
        self._clients.append(client)
        return client

    async def client(self, **options):
        """Returns a client that has appended, and whose follower waits. The relays count only its later calls."""
        client = await self.new_client(**options)
        await client.append_until_stored()
        client.follow()
        await client.until(lambda: client.followed)
        # A Python follower reads once more before it waits. A fault during that read is an easier case.
        await sleep(0.5)
        first_relays = self._routes[0].relays
        await client.until(lambda: any(not wait.is_answered for relay in first_relays for wait in relay.waits))
        for relay in self._relays():
            relay.requests = [wait for wait in relay.waits if not wait.is_answered]
        return client

    async def _check(self):
        # A late attempt could still store a duplicate.
        appends = [request for relay in self._relays() for request in relay.requests if request.append_id]
        await until(lambda: all(request.is_answered for request in appends))
        stored = await to_thread(stored_sources, self.server.address)
        for client in self._clients:
            client.check_calls(stored)
            if client.is_following:
                await client.check_follower(stored)

    def _relays(self):
        return [relay for route in self._routes for relay in route.relays]

    def _new_folder(self):
        folder = tempfile.TemporaryDirectory()
        self.push_async_callback(to_thread, folder.cleanup)
        return Path(folder.name)
