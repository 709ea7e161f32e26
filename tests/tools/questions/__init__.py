"""Topics of differential.py: a module for each, with a function `ask(pair)`."""

import typing


def merged(base: typing.Any, change: typing.Any, verbatim: bool = False) -> typing.Any:
    """As a JSON merge patch does it; besides, numbers stand for the items of a list.

    With `verbatim` a part of the change that meets nothing in `base` is taken as it is, with its nulls.
    """
    if not isinstance(change, dict) or (verbatim and not isinstance(base, dict)):
        return change
    of_list = bool(change) and all(isinstance(key, int) for key in change)
    base = dict(enumerate(base or [])) if of_list else base if isinstance(base, dict) else {}
    both = base | {key: merged(base.get(key), value, verbatim) for key, value in change.items()}
    kept = {key: value for key, value in both.items() if value is not None or key not in change}
    return list(kept.values()) if of_list else kept
