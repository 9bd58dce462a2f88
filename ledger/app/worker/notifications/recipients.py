"""Turn the URL of a receiver into one Apprise client for each of its recipients.

Apprise reports a failure if any one mail address is refused, just as it does in an outage. Each address therefore gets
a mail of its own. Any other receiver counts as a single recipient.
"""

import hashlib
import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from ledger.app.settings import NotificationSettings
from ledger.core.errors import ConfigurationError

if TYPE_CHECKING:
    from apprise import Apprise
    from apprise.plugins.email import NotifyEmail


@dataclass(frozen=True, slots=True)
class Recipient:
    """A mail address, or a whole receiver of another kind.

    The address is neither stored nor logged, because Apprise can mistake a part of a password for one (G12).

    Attributes:
        key: Identifies the recipient in the outbox, even if the rest of the URL changes.
        number: Identifies it in the log. Addresses are numbered from 1, in alphabetical order.
    """

    key: str
    number: int
    client: Apprise


def create_recipients(receiver: NotificationSettings) -> list[Recipient]:
    """Return a receiver's recipients. Raise ``ConfigurationError`` if Apprise is missing or the URL is invalid."""
    options = _read_options(receiver)
    client = _create_client(receiver, options)
    display_names = _list_mail_addresses(client[0])
    if not display_names:
        return [Recipient(key="", number=1, client=client)]

    recipients = []
    for number, address in enumerate(sorted(display_names, key=str.lower), start=1):
        client = _create_client(receiver, options)
        mail = cast("NotifyEmail", client[0])
        mail.targets = [(display_names[address], address)]
        mail.cc = set()
        mail.bcc = set()
        key = hashlib.sha256(address.lower().encode()).hexdigest()[:12]
        recipients.append(Recipient(key, number, client))
    return recipients


def _read_options(receiver: NotificationSettings) -> dict[str, Any]:
    """Return the receiver's URL as Apprise parses it."""
    try:
        from apprise import plugins, utils
    except ImportError:
        raise ConfigurationError(
            f"Cannot send notifications to '{receiver.name}': Apprise is not installed.",
            next_action="install apply-ledger[notifications] from your checkout, as docs/how-to/install.md shows",
        ) from None
    logging.getLogger("apprise").propagate = False  # Its messages can quote the URL (G12).

    text = receiver.read_url()
    if not text:
        raise _build_url_error(receiver, "is unset or empty")
    urls = utils.parse.parse_urls(text)  # type: ignore[no-untyped-call]
    if len(urls) != 1:
        raise _build_url_error(receiver)
    options: dict[str, Any] | None = plugins.url_to_dict(urls[0])  # type: ignore[no-untyped-call]
    if options is None:
        raise _build_url_error(receiver)
    # By default, Apprise sends a message whole, even if it knows that the service will refuse it as too long.
    options.setdefault("overflow", "truncate")
    return options


def _create_client(receiver: NotificationSettings, options: dict[str, Any]) -> Apprise:
    from apprise import Apprise, AppriseAsset

    client = Apprise(asset=AppriseAsset(app_id="apply-ledger", app_desc="apply-ledger", async_mode=False))
    if not client.add(dict(options)):  # Apprise changes the dictionary.
        raise _build_url_error(receiver)
    return client


def _list_mail_addresses(service: object) -> dict[str, str | bool]:
    """Return the display name, or False, of each address in ``to``, ``cc`` and ``bcc``. Other services have none."""
    from apprise.plugins.email import NotifyEmail

    if not isinstance(service, NotifyEmail):
        return {}
    display_names = {address: service.names[address] for address in service.cc | service.bcc}
    for name, address in service.targets:
        display_names[address] = name
    return display_names


def _build_url_error(
    receiver: NotificationSettings, problem: str = "does not hold exactly one valid Apprise URL"
) -> ConfigurationError:
    origin = receiver.url_file or f"the variable {receiver.url_env}"
    return ConfigurationError(
        f"Cannot send notifications to '{receiver.name}': {origin} {problem}.",
        next_action="set it to a URL such as slack://TOKEN/channel or jsons://HOST/path",
    )
