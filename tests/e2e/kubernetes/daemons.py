"""The configurations and command lines of a cluster's daemons. Relative paths are in the cluster's folder."""

import json
import os
import resource
import subprocess
from pathlib import Path

from support import tools

from .images import PAUSE
from .network import Network

NODE = "machine"
# Its user needs no role binding, so all daemons can start at once.
KUBECONFIG = "super-admin.conf"
CONTAINERD_SOCKET = "run/containerd/containerd.sock"


def prepare(folder: Path, network: Network) -> list[list[str]]:
    """Writes the daemons' files, sets this process's environment for them, and returns their commands."""
    _set_environment(folder)
    _create_certificates(folder, network)
    return [
        ["etcd", "--data-dir=etcd", "--listen-client-urls=http://127.0.0.1:2379"]
        + ["--advertise-client-urls=http://127.0.0.1:2379"],
        _containerd(folder, network),
        _api_server(network),
        _controller_manager(folder),
        ["kube-scheduler", f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0"],
        _kubelet(folder, network),
        _proxy(folder, network),
        _dns(folder, network),
    ]


def _set_environment(folder: Path) -> None:
    debian = tools.containerd()
    [xtables] = debian.glob("usr/lib/*/xtables")
    links = folder / "bin"
    links.mkdir()
    for program in ["iptables", "ip6tables"]:
        for suffix in ["", "-save", "-restore"]:
            (links / f"{program}{suffix}").symlink_to(debian / "usr/sbin/xtables-legacy-multi")
    path = [links, tools.kubernetes(), debian / "usr/bin", debian / "usr/sbin", os.environ["PATH"]]
    os.environ.clear()
    os.environ.update(
        PATH=":".join(map(str, path)), LD_LIBRARY_PATH=str(xtables.parent), XTABLES_LIBDIR=str(xtables)
    )


def _create_certificates(folder: Path, network: Network) -> None:
    version = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    node = {
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": network.node},
        "nodeRegistration": {"name": NODE},
    }
    cluster = {
        "kind": "ClusterConfiguration",
        # Otherwise, kubeadm looks up the newest version.
        "kubernetesVersion": tools.KUBERNETES_VERSION,
        "certificatesDir": str(folder / "pki"),
        "encryptionAlgorithm": "ECDSA-P256",
        "networking": {"serviceSubnet": network.services},
    }
    (folder / "kubeadm.yaml").write_text("\n---\n".join(json.dumps(version | one) for one in [node, cluster]))
    for phase in [["certs", "all"], ["kubeconfig", "super-admin", f"--kubeconfig-dir={folder}"]]:
        command = ["kubeadm", "init", "phase", *phase, "--config=kubeadm.yaml"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def _containerd(folder: Path, network: Network) -> list[str]:
    addresses = {"type": "host-local", "ranges": [[{"subnet": network.pods}]]}
    bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": addresses}
    (folder / "cni").mkdir()
    (folder / "cni/pods.conflist").write_text(
        json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    )
    (folder / "containerd.toml").write_text(f"""
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE}"
        disable_apparmor = true
        # Lower scores need CAP_SYS_RESOURCE.
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "{tools.containerd()}/usr/lib/cni", conf_dir = "{folder}/cni" }}
    """)
    return ["containerd", "--config=containerd.toml"]


def _api_server(network: Network) -> list[str]:
    return [
        "kube-apiserver",
        f"--advertise-address={network.node}",
        f"--service-cluster-ip-range={network.services}",
        "--etcd-servers=http://127.0.0.1:2379",
        "--authorization-mode=RBAC",
        "--client-ca-file=pki/ca.crt",
        "--tls-cert-file=pki/apiserver.crt",
        "--tls-private-key-file=pki/apiserver.key",
        "--kubelet-client-certificate=pki/apiserver-kubelet-client.crt",
        "--kubelet-client-key=pki/apiserver-kubelet-client.key",
        "--kubelet-preferred-address-types=InternalIP",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=pki/sa.pub",
        "--service-account-signing-key-file=pki/sa.key",
    ]


def _controller_manager(folder: Path) -> list[str]:
    return [
        "kube-controller-manager",
        f"--kubeconfig={KUBECONFIG}",
        "--leader-elect=false",
        "--secure-port=0",
        "--root-ca-file=pki/ca.crt",
        "--service-account-private-key-file=pki/sa.key",
        f"--flex-volume-plugin-dir={folder}/volume-plugins",
    ]


def _kubelet(folder: Path, network: Network) -> list[str]:
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": "pki/ca.crt"}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "containerRuntimeEndpoint": f"unix:///{CONTAINERD_SOCKET}",
        "cgroupDriver": "cgroupfs",
        "clusterDNS": [network.node],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "volumePluginDir": f"{folder}/volume-plugins",
        # The rest lets it run on a machine that is shared with other programs.
        "failSwapOn": False,
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "100Mi"},
        "imageGCHighThresholdPercent": 100,
    }
    (folder / "kubelet.yaml").write_text(json.dumps(config))
    return ["kubelet", "--config=kubelet.yaml", f"--kubeconfig={KUBECONFIG}", f"--node-ip={network.node}"]


def _proxy(folder: Path, network: Network) -> list[str]:
    config = {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": KUBECONFIG},
        "mode": "iptables",
        "bindAddress": network.node,
        "clusterCIDR": network.pods,
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        # The size of this table is a setting of the whole machine.
        "conntrack": {"maxPerCore": 0},
    }
    (folder / "kube-proxy.yaml").write_text(json.dumps(config))
    return ["kube-proxy", "--config=kube-proxy.yaml"]


def _dns(folder: Path, network: Network) -> list[str]:
    # Like many clusters, this one caches answers for 30 s, also those that a name does not exist.
    (folder / "Corefile").write_text(f"""
        cluster.local {{
            bind {network.node}
            kubernetes {{
                kubeconfig {KUBECONFIG}
                ttl 30
            }}
            cache 30
        }}
        . {{
            bind {network.node}
            template ANY ANY {{
                rcode NXDOMAIN
            }}
        }}
    """)
    return ["coredns", "-conf=Corefile"]
