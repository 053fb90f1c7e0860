"""An agent type for each of many random models."""

import random

from models import random_kind, relay_of

KINDS = [random_kind(random.Random(seed)) for seed in range(24)]
RELAYS = [relay_of(f"python.relay{number}.Relay", kind.annotation) for number, kind in enumerate(KINDS)]
