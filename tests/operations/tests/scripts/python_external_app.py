import os
import ssl

from celery import Celery

app = Celery("proj", broker=os.environ["BROKER"], backend="rpc://")
app.conf.broker_login_method = "EXTERNAL"
app.conf.broker_use_ssl = {
    "ca_certs": os.environ["CA"],
    "certfile": os.environ["CERTIFICATE"],
    "keyfile": os.environ["KEY"],
    "cert_reqs": ssl.CERT_REQUIRED,
    "server_hostname": "localhost",
}


@app.task
def add(x, y):
    return x + y
