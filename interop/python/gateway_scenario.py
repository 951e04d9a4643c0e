"""What OpenStack's services do with etcd3gw. Usage:

    gateway_scenario.py HOST:PORT [--ca=FILE --cert=FILE --key=FILE] PART...

Prints each part that is done, then "ok".
"""

import base64
import queue
import sys

from etcd3gw.client import Etcd3Client
from etcd3gw.watch import Watcher

TIMEOUT_SECONDS = 60


def connect() -> Etcd3Client:
    host, port = sys.argv[1].rsplit(":", 1)
    options = dict(word[2:].split("=", 1) for word in sys.argv[2:] if word.startswith("--"))
    client = Etcd3Client(
        host=host,
        port=int(port),
        protocol="https" if options else "http",
        ca_cert=options.get("ca"),
        cert_cert=options.get("cert"),
        cert_key=options.get("key"),
        api_path="/v3/",
    )
    # A proxy or a CA bundle of the environment would replace these settings.
    client.session.trust_env = False
    return client


def keys(client: Etcd3Client) -> None:
    assert client.get("gw/none") == []
    assert client.create("gw/a", "1")
    assert not client.create("gw/a", "2")
    assert client.replace("gw/a", "1", "2")
    client.put("gw/b", "3")
    assert [value for value, _ in client.get_prefix("gw/")] == [b"2", b"3"]
    assert client.delete_prefix("gw/")
    assert len(client.members()) == 1


def leases(client: Etcd3Client) -> None:
    lease = client.lease(ttl=600)
    client.put("leased", "1", lease=lease)
    assert lease.refresh() == 600
    assert lease.keys() == [b"leased"]
    lease.revoke()
    assert client.get("leased") == []


def locks(client: Etcd3Client) -> None:
    first, second = client.lock("lock", ttl=600), client.lock("lock", ttl=600)
    assert first.acquire()
    assert not second.acquire()
    assert first.release()
    assert second.acquire()


def watches(client: Etcd3Client) -> None:
    """The client parses each HTTP chunk as one response, and its watch ends silently at any other."""
    events = queue.Queue()
    watcher = Watcher(client, "w/", events.put, range_end="w0", prev_kv=True)
    try:
        cause_large_responses(client, events)
    finally:
        watcher.stop()


def cause_large_responses(client: Etcd3Client, events: queue.Queue) -> None:
    def expect(count: int) -> list[dict]:
        return [events.get(timeout=TIMEOUT_SECONDS) for _ in range(count)]

    for size in 10, 20_000, 600_000, 1_100_000:
        client.put("w/large", "x" * size)
        assert expect(1)[0]["kv"]["value"] == b"x" * size
    value = base64.b64encode(b"x" * 500).decode()
    for batch in range(20):
        names = (base64.b64encode(f"w/{batch}/{number}".encode()).decode() for number in range(100))
        client.transaction({"success": [{"request_put": {"key": name, "value": value}} for name in names]})
    expect(2000)
    client.delete_prefix("w/")
    assert all(event["type"] == "DELETE" and event["prev_kv"] for event in expect(2001))
    client.put("w/last", "1")
    assert expect(1)[0]["kv"]["key"] == b"w/last"


def main() -> None:
    known = {part.__name__: part for part in (keys, leases, locks, watches)}
    client = connect()
    for name in (word for word in sys.argv[2:] if not word.startswith("--")):
        known[name](client)
        print(name, flush=True)
    print("ok", flush=True)


if __name__ == "__main__":
    main()
