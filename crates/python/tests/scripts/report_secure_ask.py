import sys

sys.path[:0] = sys.argv[1:]
import providers
from celeriac.report.credentials import ask_provider, provider_name
from kombu import Connection

rotating = Connection(
    "redis://h?credential_provider=providers.Rotating", transport_options={"reauth_check_interval": 3}
)
for conn in (
    rotating,
    rotating,
    Connection("redis+socket:///r.sock?credential_provider=providers.Plain"),
    Connection("rediss://h", ssl={"credential_provider": providers.Plain()}),
):
    print(*ask_provider(provider_name(conn)).values())
