"""The payment service of the guide. It notes each request, and answers once a file has the name of its key."""

import asyncio
from pathlib import Path

from fastapi import FastAPI, Request

api = FastAPI()


@api.post("/charges")
async def charge(request: Request):
    key = request.headers["Idempotency-Key"]
    with open("charges.notes", "a") as notes:
        notes.write(f"{key}\n")
    while not Path(key).exists():
        await asyncio.sleep(0.02)
    return {"receipt": f"paid-{key}"}
