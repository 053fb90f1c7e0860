"""Lost replicas, regions and catalogs."""

import pytest


def test_kafka_clients_skip_nothing_after_a_recovery(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "recovery")


@pytest.mark.release
def test_all_that_is_acknowledged_after_a_recovery_under_load_is_stored(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "busy-producer")


@pytest.mark.release
def test_the_regions_that_survive_a_lost_one_are_saved(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "lost-region")


@pytest.mark.release
def test_a_lost_catalog_is_rebuilt_and_admits_only_its_administrator(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "lost-catalog")


@pytest.mark.release
def test_each_slot_has_one_region_after_a_recovery_from_replicas_that_missed_shifts(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "missed-shifts")


def test_copies_from_before_a_merge_and_a_split_keep_all_agents(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "old-copies")


def test_slots_without_a_copy_begin_empty_only_on_request(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "lost-slots")


def test_a_replica_that_has_moved_away_is_kept_and_used_if_it_is_the_last_copy(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "late-source")


def test_an_empty_replica_continues_only_on_request(check, afdg):
    check("check_repairs.py", "--afdg", afdg, "empty-survivor")
