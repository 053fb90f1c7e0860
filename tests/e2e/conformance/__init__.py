"""The cases of the conformance suite. See tests/conformance/README.md."""

import pytest

pytest.register_assert_rewrite(
    *(f"{__name__}.{name}" for name in ["data", "messages", "moving", "outside", "workers"])
)
