"""Stands in for a storage driver. Each claim gets a file system of its size on a loop device, which grows
with the claim and is deleted with it. The kernel releases the device with its last mount."""

import re
import subprocess
from pathlib import Path

from api import call, control, path_of

CLAIMS = "/api/v1/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
DIRECTORY = Path("/var/lab/volumes")
CLASSES = {
    "xfs": ("mkfs.xfs -qK", "loop"),
    "ext4": ("mkfs.ext4 -qm0 -E lazy_journal_init", "loop,noinit_itable"),
}
"""The command that formats a volume, and its mount options."""
ANY_NODE = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def size_in_bytes(quantity):
    number, prefix, binary = re.fullmatch(r"(\d+)([kKMGT]?)(i?)", quantity).groups()
    return int(number) * (1024 if binary else 1000) ** " KMGT".index(prefix.upper() or " ")


def reconcile_claim(claim):
    meta, spec = claim["metadata"], claim["spec"]
    name = f"pvc-{meta['uid']}"
    size = spec["resources"]["requests"]["storage"]
    if spec.get("storageClassName") not in CLASSES or "deletionTimestamp" in meta:
        return
    if "volumeName" not in spec and call("GET", f"{VOLUMES}/{name}") is None:
        create(name, claim, size)
    elif spec.get("volumeName") == name and claim["status"].get("capacity", {}).get("storage", size) != size:
        path = DIRECTORY / name
        shell(f"truncate -s {size_in_bytes(size)} {path}.img; losetup -c $(findmnt -no SOURCE {path})")
        shell(f"xfs_growfs {path} > /dev/null")
        call("PATCH", f"{VOLUMES}/{name}", {"spec": {"capacity": {"storage": size}}})
        status = path_of(CLAIMS, meta["namespace"], f"{meta['name']}/status")
        call("PATCH", status, {"status": {"capacity": {"storage": size}}})


def create(name, claim, size):
    path, spec = DIRECTORY / name, claim["spec"]
    make, options = CLASSES[spec["storageClassName"]]
    if not path.is_mount():
        shell(f"mkdir -p {path}; rm -f {path}.img; truncate -s {size_in_bytes(size)} {path}.img")
        shell(f"{make} {path}.img; mount -o {options} {path}.img {path}")
    if "ReadWriteMany" in spec["accessModes"]:
        # As on NFS, everyone may write, and the kubelet does not apply fsGroup.
        path.chmod(0o777)
        source = {"hostPath": {"path": str(path)}}
    else:
        source = {"local": {"path": str(path)}, "nodeAffinity": {"required": ANY_NODE}}
    volume = {
        "capacity": {"storage": size},
        "accessModes": spec["accessModes"],
        "storageClassName": spec["storageClassName"],
        "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
    }
    meta = {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": "example.org/loop"}}
    call("POST", VOLUMES, {"metadata": meta, "spec": volume | source})


def reconcile_volume(volume):
    name = volume["metadata"]["name"]
    path = DIRECTORY / name
    is_released = volume["status"]["phase"] == "Released"
    if is_released and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete" and path.is_mount():
        shell(f"umount --lazy {path}; rm -r {path} {path}.img")
        call("DELETE", f"{VOLUMES}/{name}")


if __name__ == "__main__":
    control({CLAIMS: reconcile_claim, VOLUMES: reconcile_volume})
