"""The Kubernetes API for the node's controllers, through `kubectl proxy`."""

import json
import threading
import time
import traceback
import urllib.error
import urllib.request

PROXY = "http://127.0.0.1:8001"


def call(method, path, body=None):
    """Returns the response, or None if the object does not exist. PATCH takes a JSON merge patch."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(PROXY + path, data, {"Content-Type": kind}, method=method)
    try:
        with urllib.request.urlopen(request) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        raise RuntimeError(f"{method} {path}: {error.read().decode()}") from None


def path_of(collection, namespace, name=""):
    """Returns the path of an object, or without a name that of the namespace's collection."""
    group, _, plural = collection.rpartition("/")
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"{group}{scope}/{plural}/{name}".rstrip("/")


def control(reconcilers, also=()):
    """Passes every object of each collection to its function, whenever these collections or `also` change."""
    changed = threading.Event()
    for collection in (*reconcilers, *also):
        threading.Thread(target=_watch, args=(collection, changed), daemon=True).start()
    while changed.wait():
        time.sleep(0.2)
        changed.clear()
        for collection, reconcile in reconcilers.items():
            for item in call("GET", collection)["items"]:
                try:
                    reconcile(item)
                except Exception:  # noqa: BLE001
                    traceback.print_exc()
                    threading.Timer(2, changed.set).start()


def _watch(collection, changed):
    while True:
        try:
            with urllib.request.urlopen(f"{PROXY}{collection}?watch=1") as events:
                for _ in events:
                    changed.set()
        except OSError:
            time.sleep(0.5)
