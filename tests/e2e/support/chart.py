"""Renders the Helm chart with the sets of values that the checks use."""

import json
import subprocess

import yaml

from support import tools

CHART = tools.ROOT / "deploy/helm/afdg"
DEPLOY_KEY = "shop shop.v1.* ed25519:6kpsY+KcUgq+9VB7Ey7F+ZVHdq6+vnuSQh7qaRRG0iw="
NAMESPACE = "grid"

# Every option of the chart, with other values than the defaults.
EVERYTHING = {
    "image": {"repository": "mirror/afdg", "digest": f"sha256:{'0' * 64}", "pullPolicy": "Always"},
    "imagePullSecrets": ["mirror"],
    "commonLabels": {"example.com/team": "grid"},
    "clusterDomain": "north.internal",
    "serviceAccount": {"annotations": {"example.com/role": "agents"}},
    "peerToken": {"existingSecret": "shared"},
    "metricsToken": {"existingSecret": "metrics"},
    "accessRules": [
        {"who": "token:operator", "may": "admin"},
        {
            "who": "jwt:*",
            "may": "call",
            "agents": "a.B/{subject}",
            "methods": ["Get"],
            "perSecond": 2_000_000,
        },
        {"who": "token:billing", "may": "read", "names": "orders*"},
    ],
    "restore": {"location": "s3://bucket/old", "keySecret": "backup-key", "backup": "the-id"},
    "operatorToken": {"existingSecret": "operator"},
    "tls": {
        "mode": "cert-manager",
        "issuer": {"name": "private", "kind": "StepClusterIssuer", "group": "certmanager.step.sm"},
        "hosts": ["grid.example.com"],
        "clientSecret": "public-certificate",
    },
    "bootstrap": {"regions": 256, "replicas": 5, "nodes": 6},
    "separateMachines": False,
    "ipv6": True,
    "updatePolicy": "manual",
    "catalog": {
        "replicas": 5,
        "initialServers": 1,
        "settings": {
            "log": "debug",
            "log_format": "json",
            "lease_ms": 3000,
            "dead_after_ms": 90_000,
            "add_admin": "cert:a",
            "rebuild": {"nodes": ["n-0:7300"], "lost_nodes": ["n-1"], "admin": "cert:a", "keep_rules": True},
            "drain_ms_max": 5000,
            "timing": {"heartbeat_ms": 200, "election_min_ms": 900, "election_max_ms": 1500},
        },
        "storage": {"size": "20Gi", "className": "fast"},
        "podTemplate": {"metadata": {"annotations": {"team": "grid"}}, "spec": {"priorityClassName": "high"}},
    },
    "regionNode": {
        "replicas": 6,
        "apps": {"keys": [DEPLOY_KEY], "existingSecret": "apps", "memoryMib": 8000, "checkImage": True},
        "workers": {
            "files": ["cart.py", "stock/stock.ts"],
            "proto": "api",
            "count": 3,
            "memoryMib": 500,
            "hangMs": 3_600_000,
            "temporarySize": "5Gi",
            "checkTypes": True,
        },
        "minReadySeconds": 0,
        "stopWaitSeconds": 3_600,
        "drain": {"timeout": "1h"},
        "settings": {
            "log": "debug",
            "log_format": "json",
            "cache_bytes": 2**30,
            "disk_reserve_bytes": 2**31,
            "accept_older_data": True,
            "accept_incompatible_types": True,
            "schema_registry": "http://registry:8081",
            "traces": {"endpoint": "http://collector:4317"},
            "timing": {"heartbeat_ms": 200, "election_min_ms": 900, "election_max_ms": 1500},
            "checkpoints": {
                "region_dirty_bytes": 2**26,
                "wal_bytes": 2**29,
                "memory_bytes": 2**28,
                "purge_every_s": 86_400,
            },
        },
        "storage": {"size": "1Ti", "className": "local", "annotations": {"example.com/copies": "none"}},
        "podTemplate": {
            "spec": {
                "affinity": None,
                "containers": [
                    {
                        "name": "region-node",
                        "env": [{"name": "SHOP", "value": "north"}],
                        "volumeMounts": [{"name": "scratch", "mountPath": "/tmp"}],
                    }
                ],
                "volumes": [{"name": "scratch", "emptyDir": {}}],
            }
        },
    },
    "extension": {
        "replicas": None,
        "settings": {
            "log": "debug",
            "log_format": "json",
            "drain_delay_ms": 9000,
            "tokens": "/run/identities/tokens",
            "jwt": {
                "keys": "/run/identities/keys.json",
                "issuer": "login",
                "audience": "grid",
                "claims": ["org", "role=realm.roles"],
            },
            "traces": {"endpoint": "http://collector:4317", "sample_ratio": 0.5},
        },
        "console": {"enabled": True, "hosts": ["console.example.com"]},
        "http": {"enabled": True, "origins": ["https://shop.example.com"], "hosts": ["api.example.com"]},
        "kafka": {"enabled": True, "createTopics": True},
        "service": {
            "type": "LoadBalancer",
            "annotations": {"example.com/internal": "true"},
            "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "loadBalancerClass": "example.com/balancer",
            "externalTrafficPolicy": "Local",
        },
        "ingress": {
            "enabled": True,
            "className": "public",
            "annotations": {"example.com/protocol": "grpc"},
            "host": "grid.example.com",
            "tlsSecret": "grid-certificate",
        },
    },
    "backup": {
        "enabled": True,
        "schedule": "0 * * * *",
        "location": "s3://bucket/grid",
        "environmentSecret": "bucket",
        "keySecret": "backup-key",
        "keep": 48,
        "timeoutHours": 1,
        "alertAfterHours": 3,
        "podTemplate": {"spec": {"serviceAccountName": "backups"}},
    },
    "exports": [
        {
            "topic": "shop.Orders_1",
            "location": "s3://bucket/archive",
            "environmentSecret": "bucket",
            "writeWithin": "10s",
            "skipDeleted": True,
        },
        {"topic": "shop.Orders_1", "name": "local", "existingClaim": "archive", "podTemplate": {"spec": {}}},
    ],
    "connect": {
        "enabled": True,
        "replicas": 3,
        "image": {"repository": "quay.io/debezium/connect", "tag": "3.1", "pullPolicy": "Always"},
        "command": ["/kafka/bin/connect-distributed.sh", "/etc/connect/worker.properties"],
        "pluginPath": "/plugins",
        "properties": {"group.id": "second"},
        "clientProperties": {"client.rack": "a"},
        "environmentSecret": "databases",
        "restToken": {"existingSecret": "rest"},
        "clients": [{"podSelector": {"matchLabels": {"app": "admin"}}}],
        "podTemplate": {"metadata": {"annotations": {"team": "grid"}}},
    },
    "jobs": {"podTemplate": {"metadata": {"annotations": {"team": "grid"}}}},
    "zones": {"lookup": {"enabled": True}},
    "networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]},
    "podMonitor": {"enabled": True, "alerts": True, "dashboard": True, "labels": {"release": "prometheus"}},
    "test": {"call": ["bank.v1.Account/test", "GetBalance"]},
    "extraObjects": [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "{{ .Release.Name }}-extra", "namespace": "{{ .Release.Namespace }}"},
            "data": {"endpoint": '{{ include "afdg.endpoint" . }}'},
        }
    ],
    "global": {"region": "north"},
    "enabled": True,
}

# Without TLS for clients, a grid needs a rule for its administrators.
OPEN = {"accessRules": [{"who": "*", "may": "admin"}]}
WITHOUT_TLS = OPEN | {"tls": {"mode": "off"}}

OWN_AGENTS = WITHOUT_TLS | {"regionNode": {"image": {"repository": "shop/agents", "tag": "1.4"}}}

APPS = {
    "regionNode": {
        "image": {"repository": "afdg-apps", "tag": "1"},
        "apps": {"keys": [DEPLOY_KEY]},
    },
    "accessRules": [{"who": "token:ci", "may": "deploy", "names": "shop"}],
}
PYTHON_AGENTS = OWN_AGENTS | {
    "regionNode": OWN_AGENTS["regionNode"] | {"workers": {"files": ["cart.py"], "checkTypes": True}}
}

BEHIND_A_PROXY = {
    "tls": {"mode": "secrets", "clients": False},
    "accessRules": [{"who": "token:jobs", "may": "admin"}],
    "operatorToken": {"existingSecret": "operator"},
    "backup": {"enabled": True, "existingClaim": "backups"},
}

# Release name and values. All are installed in the same namespace.
RELEASES = {
    "afdg": {},
    "everything": EVERYTHING,
    "own-agents": OWN_AGENTS,
    "python-agents": PYTHON_AGENTS,
    "apps": APPS,
    "behind-a-proxy": BEHIND_A_PROXY,
}


class Refused(Exception):
    """Helm did not render the chart. The text is Helm's error message."""


def render(release="afdg", values=None):
    """Returns the documents that `helm install` would create, including its hooks."""
    command = [tools.helm(), "template", release, str(CHART), "--namespace", NAMESPACE, "--values", "-"]
    done = subprocess.run(
        command, input=json.dumps(values or {}), capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise Refused(done.stderr.strip())
    return [document for document in yaml.safe_load_all(done.stdout) if document]
