import asyncio
import os
import pathlib
import time

from celery import Celery

app = Celery("proj", broker=os.environ["BROKER"], backend="rpc://")
HERE = pathlib.Path(__file__).parent


@app.task(bind=True)
def meet(self, count):
    """Ends when so many have begun."""
    (HERE / f"meets-{count}-{self.request.id}").touch()
    while len(list(HERE.glob(f"meets-{count}-*"))) < count:
        time.sleep(0.005)
    return os.getpid()


@app.task(acks_late=True)
def hold(name):
    """Ends when somebody has made a file."""
    with open(HERE / f"{name}-held", "a") as file:
        print(os.getpid(), file=file)
    while not (HERE / name).exists():
        time.sleep(0.005)
    return name


@app.task
async def nap():
    await asyncio.sleep(60)
