"""The way to a server: addresses, tokens and TLS, and the errors that lead there."""

import socket
import ssl
import subprocess
import sys
import time

import pytest
from eventsourcing.application import Application
from eventsourcing.persistence import InfrastructureFactoryError, PersistenceError
from proxy import Proxy, response
from servers import Processes, Served

import strandline
from strandline import Event
from strandline._server import connecting
from strandline.eventsourcing import ApplicationRecorder

EVENT = Event("sold", "/shop")
TOKEN = "0123456789abcdef"


@pytest.mark.parametrize(
    ("address", "options", "start"),
    [
        ("http://", {}, "path"),
        ("http://u:secret@a:99999", {}, "path"),
        ("http://u:secret#@a", {}, "path"),
        ("http://a:7878?token=secret", {}, "path"),
        ("http://a:7878,b:7878", {}, "path"),
        ("http://a:7878,", {}, "path"),
        ("http://a:7878\n", {}, "path"),
        ("http://a..b", {}, "path"),
        ("http://a,unix:b", {}, "path"),
        ("unix:a,http://u:secret@b", {}, "path"),
        ("[http://a,http://b]", {}, "path"),
        ("['http://u:secret@a', 'http://b']", {}, "path"),
        ("events.example:9000", {}, "path"),
        ("unix:", {}, "path"),
        ("unix:a,unix:b", {}, "path"),
        ("events:9000", {"token": TOKEN}, "path names a new directory"),
        ("events.internal", {"token": TOKEN, "read_only": True}, "path names a new directory"),
        ("events.internal", {"ca_file": "ca.pem"}, "path names a new directory"),
        (":memory:", {}, "the path .* is not a store in memory"),
        ("~/shop", {}, "the path .* only a shell replaces"),
        ("${DATA}", {}, "the path .* contains a variable"),
        ("http://a", {"name": "bank"}, "name"),
        ("http://a", {"shared": False}, "shared"),
        ("http://a", {"token": "secret\n"}, "token"),
    ],
)
def test_a_mistake_is_refused_at_once_and_shows_no_secret(tmp_path, monkeypatch, address, options, start):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=f"^{start}") as raised:
        strandline.open(address, **options)
    assert "secret" not in str(raised.value)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("address", ["http://a:7878", "HTTPS://u:secret@a", "http://a,http://b", "unix:socket"])
def test_an_address_that_is_also_a_directory_is_refused(tmp_path, monkeypatch, address):
    monkeypatch.chdir(tmp_path)
    (tmp_path / address).mkdir(parents=True)
    with strandline.open(f"./{address}") as journal:
        journal.append(EVENT)
    with pytest.raises(ValueError, match=r"^path.*move that directory away.*put \./ before") as raised:
        strandline.open(address)
    assert "secret" not in str(raised.value)
    with strandline.open(f"./{address}") as journal:
        assert len(journal.select()) == 1


def test_a_token_is_ignored_beside_a_path_that_cannot_be_a_host(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "existing").mkdir()
    for path in "existing", "./relative", str(tmp_path / "absolute"):
        with strandline.open(path, token=TOKEN) as journal:
            assert journal.append(EVENT) == range(1, 2)


def test_a_missing_parent_is_not_created(tmp_path):
    path = tmp_path / "volume" / "shop"
    with pytest.raises(strandline.StorageError, match=r"its parent .*volume is missing"):
        strandline.open(path)
    with pytest.raises(PersistenceError, match=r"its parent .*volume is missing"):
        Application({"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": str(path)})
    assert not list(tmp_path.iterdir())


def test_only_a_server_gets_a_minute_by_default(path):
    def timeout_of(place, **options):
        with strandline.open(place, token=TOKEN, **options) as journal:
            return journal._store.timeout

    assert [timeout_of(path), timeout_of("http://a"), timeout_of("http://a", timeout=10.0)] == [10, 60, 10]
    assert [timeout_of(path, timeout=None), timeout_of("http://a", timeout=None)] == [10, 60]


def test_each_handle_needs_the_token(tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    flags = "--max-size", "none", "--token-file", tmp_path / "token"
    with Served(tmp_path, flags=flags) as served, strandline.open(served.address, token=TOKEN, timeout=600) as journal:
        assert journal.append(EVENT) == range(1, 2)
        for token in None, "wrong":
            with strandline.open(served.address, token=token, timeout=600) as other:
                assert other._store.key != journal._store.key
                with pytest.raises(strandline.Refused, match="as token="):
                    other.append(EVENT)


def test_a_proxy_gets_the_path_and_the_login_of_an_address(alone):
    with Proxy(alone.address) as proxy:
        host = proxy.address.removeprefix("http://")
        with strandline.open(f"http://me:se%2Ccret@{host}/events/", timeout=600) as journal:
            journal.select()
            assert "cret" not in repr(journal)
        assert proxy.heads == [("/events/v1/store", host, "Basic bWU6c2UsY3JldA==")]


@pytest.mark.parametrize(
    ("status", "body", "error", "advice"),
    [
        (200, b"<html>", strandline.Refused, "check the address"),
        (302, b"", strandline.Refused, "no redirect"),
        (404, b"<html>", strandline.Refused, "check the path"),
        (413, b"", ValueError, "client_max_body_size"),
    ],
)
def test_the_answer_of_another_program_is_explained(alone, status, body, error, advice):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        proxy.change = lambda *_: response(status, body)
        with pytest.raises(error, match=advice):
            journal.select()


@pytest.mark.parametrize("status", [400, 403, 408, 424])
def test_the_problem_of_a_gateway_does_not_deny_an_append(alone, status):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=2) as journal:
        journal.append(EVENT)
        proxy.change = lambda *_: response(status, b'{"detail": "upstream failed"}')
        with pytest.raises(strandline.Unconfirmed):
            journal.append(EVENT)


def test_a_server_refuses_a_request_above_its_limit(alone):
    with strandline.open(alone.address, timeout=600) as journal:
        with pytest.raises(ValueError, match=r"^events"):
            journal.append(Event("t", "/s", b"\xff" * (15 << 20)))
        assert journal.append(Event("t", "/s", b"\xff" * (10 << 20))) == range(1, 2)
        assert journal.select()[0].data == b"\xff" * (10 << 20)


def test_a_server_without_flags_accepts_appends(tmp_path):
    with Served(tmp_path, flags=()) as served, strandline.open(served.address, timeout=600) as journal:
        assert journal.append(EVENT) == range(1, 2)


def test_tls_needs_a_trusted_certificate_with_the_name_of_the_server(alone, tmp_path, monkeypatch):
    def append(address):
        with strandline.open(address, timeout=600) as journal:
            return journal.append(EVENT)

    key, certificate = tmp_path / "key", tmp_path / "certificate"
    request = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-subj",
        "/CN=test",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
    ]
    subprocess.run([*request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with Proxy(alone.address, tls) as proxy:
        for trusted, address, advice in [
            ("", proxy.address, "name its certificate in SSL_CERT_FILE"),
            (tmp_path / "missing", proxy.address, "cannot be read"),
            (certificate, proxy.address.replace("127.0.0.1", "localhost"), "a name of the certificate"),
            (certificate, alone.address.replace("http", "https"), "use http://"),
        ]:
            monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
            with pytest.raises(strandline.Refused, match=advice):
                append(address)
        assert not proxy.requests
        assert append(proxy.address) == range(1, 2)
        # A worker of gunicorn patches `ssl` after its parent has used the journal.
        program = f"""if True:
            import strandline
            strandline.open("{proxy.address}", timeout=600).select()
            from gevent import monkey; monkey.patch_all()
            assert strandline.open("{proxy.address}", timeout=600).select()
        """
        subprocess.run([sys.executable, "-c", program], check=True)


def self_signed(folder, name, flags=""):
    request = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(
        f"{request} -keyout {name}.key -out {name} {flags}".split(), cwd=folder, check=True, capture_output=True
    )
    return folder / name


def test_a_handle_trusts_only_the_current_contents_of_its_own_file(alone, tmp_path, monkeypatch):
    right = self_signed(tmp_path, "right")
    wrong = self_signed(tmp_path, "wrong")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(right, tmp_path / "right.key")
    monkeypatch.setenv("SSL_CERT_FILE", str(right))
    monkeypatch.chdir(tmp_path)
    with Proxy(alone.address, tls) as proxy, strandline.open(proxy.address, timeout=600, ca_file="wrong") as journal:
        monkeypatch.chdir("/")
        with pytest.raises(strandline.Refused, match="add it to ca_file="):
            journal.append(EVENT)
        assert not proxy.requests
        wrong.write_text("\ufeff# Zürich\n" + wrong.read_text() + right.read_text(), encoding="utf-8")
        assert journal.append(EVENT) == range(1, 2)


def test_a_handle_can_trust_an_intermediate_authority(alone, tmp_path):
    self_signed(tmp_path, "root")
    middle = self_signed(tmp_path, "middle", "-CA root -CAkey root.key -addext keyUsage=keyCertSign")
    server = self_signed(tmp_path, "server", "-CA middle -CAkey middle.key -addext basicConstraints=CA:FALSE")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(server, tmp_path / "server.key")
    with Proxy(alone.address, tls) as proxy, strandline.open(proxy.address, timeout=600, ca_file=middle) as journal:
        assert journal.append(EVENT) == range(1, 2)


def test_an_unusable_ca_file_is_refused_at_once(tmp_path):
    authority = self_signed(tmp_path, "authority")
    (tmp_path / "empty").touch()
    with open(tmp_path / "huge", "wb") as huge:
        huge.truncate((16 << 20) + 1)
    for address, ca_file, words in [
        ("https://localhost,http://localhost", authority, "ca_file needs https://"),
        ("https://localhost", tmp_path / "missing", "cannot be read"),
        ("https://localhost", tmp_path, "not a regular file"),
        ("https://localhost", tmp_path / "huge", "longer than 16 MiB"),
        ("https://localhost", tmp_path / "empty", "no complete certificates"),
        ("https://localhost", tmp_path / "authority.key", "no complete certificates"),
    ]:
        with pytest.raises(ValueError, match=words):
            strandline.open(address, ca_file=ca_file)
    with pytest.raises(TypeError, match="ca_file"):
        strandline.open("https://localhost", ca_file=True)


def test_a_read_token_selects_and_follows_but_shares_no_right_with_another_handle(tmp_path):
    access = tmp_path / "access"
    access.write_text(f"support read {TOKEN}r\nbilling write {TOKEN}w\n")
    sales = strandline.States(0, lambda count, _: count + 1).of(strandline.Query(type="sold"))
    with (
        Served(tmp_path, flags=("--max-size", "none", "--access-file", access)) as served,
        strandline.open(served.address, timeout=600, token=f"{TOKEN}r") as support,
        strandline.open(served.address, timeout=600, token=f"{TOKEN}w") as billing,
    ):
        billing.decide_on(sales, lambda _: EVENT)
        assert len(support.select()) == len(list(support.follow(timeout=0))) == support.read_state(sales)[0] == 1
        assert not support.decide_on(sales, lambda _: [])
        for change in (lambda: support.append(EVENT), lambda: support.decide_on(sales, lambda _: EVENT)):
            with pytest.raises(strandline.Refused, match="needs the role `write`, but the token `support`"):
                change()
        assert billing.read_state(sales)[0] == 1


@pytest.mark.parametrize("shared", [True, False])
@pytest.mark.parametrize("flags", [["--listen", "127.0.0.1:0"], ["--unix", "bank/socket"]])
def test_a_served_directory_names_the_address_to_open(path, shared, flags):
    with Processes() as processes:
        command = "strandline", "serve", "bank", "--max-size", "none", *flags
        server = processes.run(*command, cwd=path.parent, stdout=subprocess.PIPE)
        assert server.stdout.readline()
        with pytest.raises(strandline.Locked, match="is open in `strandline serve`") as raised:
            strandline.open(path, shared=shared, timeout=0)
        with strandline.open(str(raised.value).split("'")[1], timeout=600) as journal:
            assert journal.append(EVENT) == range(1, 2)
    # The file with the address has outlasted the killed server.
    with strandline.open(path, shared=not shared), pytest.raises(strandline.Locked) as raised:
        strandline.open(path, shared=shared, timeout=0)
    assert "serve" not in str(raised.value).replace(str(path), "")


def test_the_adapter_for_eventsourcing_names_the_way_to_postgresql(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InfrastructureFactoryError, match=r"STRANDLINE_PATH.*PostgreSQL.*eventsourcing\.postgres"):
        Application({"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "http://a:7878"})
    with pytest.raises(ValueError, match="PostgreSQL"):
        ApplicationRecorder(strandline.open("http://a:7878"))
    assert not list(tmp_path.iterdir())


def test_an_expired_certificate_gets_its_own_advice(alone, tmp_path, monkeypatch):
    for command in [
        "openssl req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key -out request",
        "openssl x509 -req -in request -signkey key -days 0 -out certificate",
    ]:
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    # It was valid for the second in which it was made.
    time.sleep(1)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "certificate"))
    with Proxy(alone.address, tls) as proxy, pytest.raises(strandline.Refused, match="expired; renew"):
        strandline.open(proxy.address.replace("127.0.0.1", "localhost")).select()


@pytest.mark.parametrize("status", [200, 302, 400, 403, 404])
def test_the_page_of_a_proxy_does_not_deny_the_first_append(alone, status):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        proxy.change = lambda *_: response(status, b"<html>")
        with pytest.raises(strandline.Unconfirmed, match="access rules" if status == 403 else "address"):
            journal.append(EVENT, strandline.Condition(strandline.Query()))
        assert len(proxy.requests) == 1


def test_one_rotation_leaves_the_address_that_has_won(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as frozen, socket.create_server(("127.0.0.1", 0)) as healthy:
        addresses = [("127.0.0.1", 0), ("127.0.0.1", 0), frozen.getsockname(), healthy.getsockname()]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
        rotation = connecting.Rotation()
        for winner in frozen, healthy, frozen:
            with connecting.connect("store", 1, rotation, lambda: None) as connection:
                assert connection.getpeername() == winner.getsockname()
            rotation.count += 1
