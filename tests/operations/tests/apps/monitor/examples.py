"""The manual's examples for nginx, alerts and KEDA. `python examples.py NAME` tries one. ROOT is the repository."""

import base64
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from proj import add, app, leak, mail
from rig import DEADLINE, Monitor, Process, Site, depth, until, worker

ROOT = Path(os.environ["ROOT"])
RULES = ROOT / "docs/reference/alerts.yml"
RULE_TESTS = ROOT / "tests/operations/tests/apps/monitor/alerts_test.yml"

#: Every path is in the folder of `-p`, so that it needs no rights and leaves nothing behind.
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {
        listen 127.0.0.1:%d;
        %s
    }
}
"""


def program(name, package):
    # Debian has nginx in a folder that only root's PATH names.
    path = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    assert path, f"{name} is missing; install the package {package}"
    return path


def snippet(page, heading, language):
    """The first block in this language below a heading of a guide."""
    text = (ROOT / "docs/guides" / page).read_text()
    return re.search(f"# {heading}\n.*?```{language}\n(.*?)```", text, re.DOTALL)[1]


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


class Proxy(Process, Site):
    """nginx, as a browser sees it that knows it as `host`. Without TLS, a browser sends no `Sec-Fetch-Site`."""

    act = Monitor.act

    def __init__(self, location, host, login):
        port = free_port()
        folder = Path(f"nginx-{port}").resolve()
        folder.mkdir()
        (folder / "nginx.conf").write_text(NGINX % (port, location))
        super().__init__([program("nginx", "nginx-light"), "-p", folder, "-c", "nginx.conf", "-e", "stderr"])
        until(lambda: self.popen.poll() is not None or is_listening(port))
        assert self.popen.poll() is None, self.log()
        self.url = f"http://127.0.0.1:{port}{re.match('location (.*) {', location)[1]}"
        self.headers = {
            "Host": f"{host}:{port}",
            "Origin": f"http://{host}:{port}",
            "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}",
        }


def nginx():
    location = snippet("monitor.md", "Behind nginx", "nginx")
    assignment, *words = shlex.split(snippet("monitor.md", "Behind nginx", "sh"))
    variable, login = assignment.split("=")
    host = words[words.index("--allowed-hosts") + 1]
    monitor = Monitor(*words[words.index("monitor") + 1 :], **{variable: login})
    location, count = re.subn(r"127\.0\.0\.1:5555", monitor.url.split("/")[2], location)
    assert count == 1, location
    [cure] = re.findall("proxy_set_header Host .*", location)
    purge = {"do": "purge", "target": "celery"}
    add.delay(1, 2)

    for wrong in ("", "proxy_set_header Host $host;"):
        status, text = Proxy(location.replace(cure, wrong), host, login).request("act", purge)
        assert status == 403 and "Cross-site" in text and cure in text and "--allowed-hosts" in text, (status, text)

    proxy = Proxy(location, host, login)
    assert proxy.request("", Authorization="")[0] == 401, "the example must not open the monitor to everybody"
    assert proxy.request("act", purge, Origin="http://other.example.com")[0] == 403
    # The script updates a page by fetching it again.
    script = re.search('<script[^>]* src="([^"]+)"', proxy.page(""))[1]
    assert proxy.request(script.split("/", 2)[2])[0] == 200, script
    until(lambda: "math.add" in proxy.page("queue/celery"))
    assert depth("celery") == 1
    notice = proxy.act("purge", target="celery")
    assert depth("celery") == 0, notice
    assert "No task waits" in until(lambda: "math.add" not in (page := proxy.page("queue/celery")) and page)


def promtool(*words):
    ended = subprocess.run(
        [program("promtool", "prometheus"), *words], capture_output=True, text=True, timeout=DEADLINE
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr


def selectors(text):
    """The metrics in a text, each with the labels that it is selected by."""
    return {
        (name, frozenset(re.findall(r'(\w+)=~?"', labels)))
        for name, labels in re.findall(r"\b(celeriac_\w+)(\{.*?\})?", text)
    }


def alerts():
    promtool("check", "rules", RULES)
    promtool("test", "rules", RULE_TESTS)
    rules, tests = RULES.read_text(), RULE_TESTS.read_text()
    names = set(re.findall(r"alert: (\w+)", rules))
    assert names == set(re.findall(r"alertname: (\w+)\n", tests)), "each alert has a test in which it fires"
    assert names == set(re.findall(r"alertname: (\w+),.*exp_alerts: \[\]", tests)), "and one in which it does not"

    # KEDA has to see the queue while no worker runs.
    [query] = re.findall(r"query: max\((.*)\)", snippet("monitoring.md", "Scaling with KEDA", "yaml"))
    monitor, own = Monitor(), Site()
    until(lambda: monitor.metric(query) == 0)
    add.delay(1, 2)
    until(lambda: monitor.metric(query) == 1)

    port = free_port()
    os.environ["CELERIAC_LIMITS_URL"] = "sqlite:limits.db"
    worker("one@h", "-c", "1", "--http", f"127.0.0.1:{port}")
    own.url = f"http://127.0.0.1:{port}/"
    mail.delay("x")
    app.send_task("missing")
    for _ in range(12):  # more than the warm-up of a process
        leak.delay()

    def missing():
        """The series of the tests count too, so that these have the real labels. Prometheus adds `instance`."""
        real = selectors(re.sub("(?m)^#.*", "", monitor.page("metrics") + own.page("metrics")))
        return [
            (name, labels)
            for name, labels in selectors(rules + tests)
            if not any(name == other and labels - {"instance"} <= known for other, known in real)
        ]

    try:
        until(lambda: not missing())
    except AssertionError:
        raise AssertionError(f"no /metrics has {missing()}") from None


if __name__ == "__main__":
    globals()[sys.argv[1]]()
