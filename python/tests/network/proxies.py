"""Real nginx and haproxy. Each gives a request to the next of its backends."""

import socket
from asyncio import to_thread

from .clients import until


def nginx(folder, address, backends, timeout):
    servers = " ".join(f"server {backend};" for backend in backends)
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(f"""
        daemon off;
        master_process off;
        pid pid;
        events {{}}
        http {{
            access_log off;
            {paths}
            upstream store {{ {servers} }}
            server {{
                listen {address};
                location / {{
                    proxy_pass http://store;
                    proxy_http_version 1.1;
                    proxy_set_header Host $http_host;
                    proxy_buffering off;
                    proxy_read_timeout {timeout}s;
                    client_max_body_size 17m;
                }}
            }}
        }}
    """)
    return ["nginx", "-e", "errors", "-c", "nginx.conf", "-p", folder]


def haproxy(folder, address, backends, timeout):
    servers = "".join(f"server s{n} {backend}\n" for n, backend in enumerate(backends))
    (folder / "haproxy.cfg").write_text(f"""
        global
            maxconn 256
            nbthread 1
        listen store
            mode http
            bind {address}
            balance roundrobin
            timeout connect 5s
            timeout client 60s
            timeout server {timeout}s
            {servers}""")
    return ["haproxy", "-db", "-f", folder / "haproxy.cfg"]


PROXIES = {"nginx": nginx, "haproxy": haproxy}


class RealProxy:
    def __init__(self, name, processes, folder, backends, timeout):
        self.address = processes.reserve_port()
        self._processes = processes
        self._command = PROXIES[name](folder, self.address, backends, timeout)

    async def start(self):
        self._process = await to_thread(self._processes.run, *self._command)
        await until(self._is_listening)

    def stop(self):
        self._process.kill()
        self._process.wait()

    def _is_listening(self):
        assert self._process.poll() is None, f"{self._command} has ended"
        host, port = self.address.split(":")
        with socket.socket() as client:
            return client.connect_ex((host, int(port))) == 0
