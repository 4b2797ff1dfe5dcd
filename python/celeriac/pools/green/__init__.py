"""The pools gevent and eventlet."""
