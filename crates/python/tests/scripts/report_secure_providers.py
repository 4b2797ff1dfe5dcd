from itertools import count

from redis.credentials import CredentialProvider, StreamingCredentialProvider


class Plain(CredentialProvider):
    def get_credentials(self):
        return (b"word",)


class Rotating(StreamingCredentialProvider):
    on_next = on_error = is_streaming = None

    def __init__(self):
        self.tokens = count()

    def get_credentials(self):
        return "me", f"token {next(self.tokens)}"
