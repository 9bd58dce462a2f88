"""HTTP clients for the tests' own requests to Infrahub, which wait while a busy server sheds load."""

import ssl

import httpx
from tenacity import retry, retry_if_result

TLS_CONTEXT = ssl.create_default_context()
"""Shared by all clients, because loading the certificates costs more than a request."""


def _is_shed(response):
    return response.headers.get("x-infrahub-admission") == "shed"


def _get_advised_wait(state):
    return float(state.outcome.result().headers.get("retry-after", "1"))


_repeat_if_shed = retry(retry=retry_if_result(_is_shed), wait=_get_advised_wait)  # The test's timeout bounds this.


class PatientClient(httpx.Client):
    """A client that repeats a request which the server has shed. Infrahub has not executed such a request."""

    def __init__(self, url, *, token=None, timeout=120):
        headers = {} if token is None else {"X-INFRAHUB-KEY": token}
        super().__init__(base_url=url, headers=headers, timeout=timeout, trust_env=False, verify=TLS_CONTEXT)

    send = _repeat_if_shed(httpx.Client.send)


class AsyncPatientClient(httpx.AsyncClient):
    """The same for concurrent requests."""

    def __init__(self, url, *, token):
        headers = {"X-INFRAHUB-KEY": token}
        super().__init__(base_url=url, headers=headers, timeout=120, trust_env=False, verify=TLS_CONTEXT)

    send = _repeat_if_shed(httpx.AsyncClient.send)
