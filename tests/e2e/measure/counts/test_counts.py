"""The reading and the comparison of counts."""

from measure.counts import callgrind
from measure.counts.growth import find_growth

PROFILE = """desc: Trigger: Client Request: copied_bytes=4096
events: Ir sysCount sysTime
summary: 1234

ob=/bin/afdg
fn=turn
0 100
cfn=__rustc::__rust_alloc
calls=3 0
0 60
cfn=tokio::runtime::task::raw::poll::<alloc::boxed::Box<u8>, u8>'2
calls=2 0
0 500 9
0 7

ob=/tmp/lockstep.so
fn=syscall
12 1000

ob=/lib/libc.so.6
fn=syscall
38 10 2 55
"""


def test_a_profile_counts_own_costs_once() -> None:
    assert callgrind.read(PROFILE) == {
        "instructions": 117,
        "allocations": 3,
        "bytes copied": 4096,
        "system calls": 2,
        "task polls": 2,
        "clock reads": 0,
    }


def test_only_growth_beyond_the_noise_is_reported() -> None:
    def results(leader, follower):
        by_role = {"leader": leader, "follower": follower}
        return {
            "read": {
                role: dict.fromkeys(callgrind.COUNTS, 0) | {"instructions": n} for role, n in by_role.items()
            }
        }

    baseline = results(50_000, 300)
    assert find_growth(baseline, results(52_400, 400)) == []
    assert find_growth(baseline, results(10_000, 900)) == [
        "read, follower: instructions from 300.00 to 900.00"
    ]
    assert find_growth(baseline, results(52_600, 300)) == [
        "read, leader: instructions from 50,000.00 to 52,600.00"
    ]
