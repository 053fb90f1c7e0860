"""Loses disks, and follows the procedures of docs/operate/disasters.md."""

from repairs import busy_producer, lost_catalog, lost_region, missed_shifts, moved_replicas, recovery
from support.grid import argument_parser

PARTS = {
    "recovery": recovery.check,
    "busy-producer": busy_producer.check,
    "missed-shifts": missed_shifts.check_survivor,
    "old-copies": missed_shifts.check_old_copies,
    "lost-slots": missed_shifts.check_lost_slots,
    "late-source": moved_replicas.check_late_source,
    "empty-survivor": moved_replicas.check_empty_survivor,
    "lost-region": lost_region.check,
    "lost-catalog": lost_catalog.check,
}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("part", choices=PARTS)
    arguments = parser.parse_args()
    PARTS[arguments.part](arguments.afdg)
    print(f"{arguments.part}: everything that survived is there")


if __name__ == "__main__":
    main()
