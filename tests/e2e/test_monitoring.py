"""Traces, the dashboard and the alerts."""

import pytest

from support import tools


@pytest.fixture
def prometheus():
    return tools.prometheus()


def test_a_collector_receives_traces(check, afdg):
    check("check_traces.py", "--afdg", afdg)


def test_alerts_and_the_dashboard_work_in_prometheus(check, afdg, prometheus):
    check("check_alerts.py", "--afdg", afdg, "--prometheus", prometheus)


def test_old_backups_damaged_files_and_missing_pods_cause_alerts(check, helm, prometheus):
    check("check_alerts_of_chart.py", "--prometheus", prometheus)
