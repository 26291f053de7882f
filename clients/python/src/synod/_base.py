"""The options of both clients. `synod.Client` describes them."""

import ssl
from collections.abc import Callable, Sequence
from typing import ClassVar

from ._errors import SynodError
from ._runtime import Runtime
from ._settings import Settings
from ._transport import Transport


class BaseClient:
    _runtime_class: ClassVar[type[Runtime]]

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        secret: str | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 10,
        attempt_timeout: float = 2,
        on_retry: Callable[[SynodError], None] | None = None,
        calls_max: int = 64,
        turn_timeout: float | None = None,
        cluster_id: str | None = None,
    ) -> None:
        settings = Settings(urls, secret, tls, timeout, attempt_timeout, on_retry, calls_max, turn_timeout, cluster_id)
        self._transport = Transport(settings, self._runtime_class)
