"""What schemathesis must know about the API beyond its description.

A status of 500 is not always a server error: Consul uses it for requests that do not fit the present state, with texts
that its clients check. These texts are listed here; any other response of 500 or above fails the run.
"""

import atexit
import collections
import itertools
import os
import re

import schemathesis

# The management token of a node with ACLs; unset on a node without.
TOKEN = os.environ.get("CALLBOARD_TOKEN")

# An unknown token.
WRONG = "00000000-0000-4000-8000-0000000000ff"

# The number of responses per status.
STATUSES = collections.Counter()

# Of eight requests, one sends no token and one an unknown one. A fixed order keeps a run reproducible.
TURNS = itertools.cycle([None, TOKEN, TOKEN, TOKEN, WRONG, TOKEN, TOKEN, TOKEN])

REFUSALS = [
    # The start of each text.
    r"No path to datacenter$",
    r"Must provide node$",
    r"Must provide address if SkipNodeUpdate is not set$",
    r"Must provide service name with ID",
    r"Invalid service address",
    r"Bad node ID",
    r"Missing service registration$",
    r"Missing node registration$",
    r"check node ",
    r"failed inserting node: ",
    r"Invalid Session TTL|Session TTL '",
    r"Invalid Behavior setting",
    r"Missing check '|Check '",
    r"invalid session |missing session$",
    r"CheckID \".*\" does not have associated TTL",
    r"user event exceeds configured limit",
    r"Cannot provide tag filter without service filter",
    r"Invalid (node|service|tag) filter: ",
    r"invalid config entry kind: ",
    r"Name is required$",
    r"invalid name \(",
    r"no splits configured$",
    r"(discovery chain|service-intentions) \".*\" (uses|asks for|is split|is redirected|has Permissions)",
    r"service \".*\" has an external SNI set; ",
    r"\d+/\d+ nodes reported failure: ",
    r"the archive ",
    r"Must provide a Service name to query|query name |Bad (DNS TTL|Name|Service|Near|NearestN|Peer|Template)\b",
    # ACLs: Consul's refusals were recorded for an invalid name, a name in use, invalid rules, an invalid id, a dangling
    # link, and the deletion of a built-in object. The other objects are refused in the same way.
    r"Invalid (Policy|Role|Token|Auth Method|AuthMethod|Binding Rule|BindingRule): ",
    r"Invalid (Token (AccessorID|SecretID)|policy ID|role ID|binding rule ID)\b.*: ",
    r"No such ACL (policy|role|auth method|binding rule|templated policy) with ",
    r"Delete operation not permitted on the anonymous token$",
    r"\w+ operation on the builtin [\w/-]+ policy is not permitted$",
    r"Changing (a token's|an auth method's|the Rules of the builtin) ",
    r"(Service|Node) identity \".*\" (has an invalid name|is missing the datacenter field)",
    r"Invalid rules: |Invalid [a-z_]+ (policy: |rule( on .*)?: )",
    # Config entries: the position, the field, and the requirement.
    r"([\w.\[\]]+: )?[A-Za-z][\w. ]+ must (be|have|not contain) ",
]


@schemathesis.hook
def before_call(ctx, case, kwargs):
    """Shortens blocking queries, and adds or omits the token."""
    if TOKEN:
        give(case, next(TURNS))
    if case.query and ("index" in case.query or "wait" in case.query or "hash" in case.query):
        case.query["wait"] = "10ms"


# The status of the response is the health of the service; 503 means critical.
HEALTH = "/v1/agent/health/service/"


def give(case, token):
    """Replaces the token of a request."""
    for name in [name for name in case.headers or {} if name.lower() in ("x-consul-token", "authorization")]:
        del case.headers[name]
    if case.query:
        case.query.pop("token", None)
    if token:
        case.headers["X-Consul-Token"] = token


@schemathesis.hook
def after_call(ctx, case, response):
    STATUSES[response.status_code] += 1


@atexit.register
def tell():
    print("statuses:", ", ".join(f"{count} times {status}" for status, count in sorted(STATUSES.items())))


@schemathesis.check
def no_failure_of_the_server(ctx, response, case):
    """A response of 500 must be a listed refusal, and a higher status is allowed for critical services only."""
    if response.status_code < 500:
        return
    if response.status_code == 503 and case.path.startswith(HEALTH):
        return
    text = response.text
    refused = response.status_code == 500 and any(re.match(words, text) for words in REFUSALS)
    assert refused, f"{response.status_code}: {text[:300]}"
