from celery import Celery
from opentelemetry import trace

app = Celery("proj")


@app.task(name="shop.price")
def price(items):
    with trace.get_tracer("shop").start_as_current_span("look up"):
        return items * 3


@app.task(name="shop.invoice")
def invoice(amount):
    with trace.get_tracer("shop").start_as_current_span("render"):
        return f"{amount} EUR"


@app.task(name="shop.charge", bind=True)
def charge(self, total):
    raise ValueError(f"cannot charge {total}") if self.request.retries else self.retry(countdown=0)
