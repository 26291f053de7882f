"""Runs every route through a client from openapi-python-client, and prints each request."""

import io
import sys

from synod_client import Client
from synod_client.api.default import (about, delete, delete_prefix, elements, get, get_lease, grant, guard_hold, keep_alive, list_,
                                      list_leases, lock, members, openapi, put, release_hold, renew_hold, renew_holds, revoke, sizes,
                                      txn, watch)
from synod_client.models import Action, ActionOp, Claim, Condition, Grant, Renewals, Txn
from synod_client.types import File

hooks = {"request": [lambda request: print(request.method, request.url.path)]}
client = Client(sys.argv[1], timeout=30, raise_on_unexpected_status=True, httpx_args={"event_hooks": hooks})


def call(operation, *path, **arguments):
    response = operation.sync_detailed(*path, client=client, **arguments)
    assert response.status_code in (200, 201), response.content
    return response.parsed


assert call(about).node == 1 and len(call(members).members) == 1 and call(openapi)["openapi"]
version = call(put, "app/color", body=File(io.BytesIO(b"blue"))).version
assert call(get, "app/color").value == call(get, "app/color", at=str(version)).value == call(get, "app/color", at="0s").value == "blue"
assert call(list_, prefix="app/").entries[0].time and call(list_, count_only=True).count == 2
assert call(elements, key="jobs").length == 1
assert call(sizes, prefix="jobs").total.keys == 1

actions = [
    Action(ActionOp.GRANT, lease="l", ttl_ms=60000), Action(ActionOp.KEEP_ALIVE, lease="l"), Action(ActionOp.PUT, key="a", value="1"),
    Action(ActionOp.GET, key="a"), Action(ActionOp.INCR, key="a"), Action(ActionOp.APPEND, key="a", value="0"),
    Action(ActionOp.EXPIRE, key="a", ttl_ms=60000), Action(ActionOp.DELETE, key="a"), Action(ActionOp.REVOKE, lease="l"),
]
assert {action.op for action in actions} == set(ActionOp)
result = call(txn, body=Txn(if_=[Condition(key="app/color", version=version)], then=actions))
assert result.held and all(answer.answer != "failed" for answer in result.answers), result

lease = call(grant, body=Grant(ttl_ms=60000, prefix="lock/job/")).id
hold = call(lock, "job", body=Claim(lease=lease, keep_place=False)).hold
assert call(guard_hold, hold).held and call(renew_hold, hold).held and call(renew_holds, body=Renewals([hold])).lost == []
assert call(keep_alive, lease).ttl_ms == 60000 and call(get_lease, lease).key_count == len(call(list_leases).leases) == 1
assert call(revoke, lease).key_count == 1
assert not call(release_hold, hold).held

# The generated function would wait for the end of the stream.
with client.get_httpx_client().stream(**watch._get_kwargs(key="app/color", after=str(version - 1))) as events:
    assert any('"blue"' in line for line in events.iter_lines())
call(delete, "app/color")
assert call(delete_prefix, prefix="jobs").count == 1
