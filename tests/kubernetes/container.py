"""The inputs that Kubernetes gives to the container of a pod: variables, arguments, and the files of Secrets."""

import base64
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

# An object of the Kubernetes API, or a part of one.
Object = dict[str, Any]
# Returns the Secret of a name, or None.
Secrets = Callable[[str], Object | None]


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) of known variables by their values, and $$ by $."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: "$" if it[0] == "$$" else variables.get(it[1], it[0]), text)


def read_secret(secrets: Secrets, name: str) -> dict[str, bytes]:
    secret = secrets(name)
    if secret is None:
        raise LookupError(f"the Secret {name} does not exist")
    return {key: base64.b64decode(value) for key, value in secret["data"].items()}


def environment(pod: Object, address: str, secrets: Secrets) -> dict[str, str]:
    metadata = pod["metadata"]
    fields = {"status.podIP": address, "metadata.name": metadata["name"]}
    fields["metadata.namespace"] = metadata.get("namespace", "default")
    variables: dict[str, str] = {}
    for variable in pod["spec"]["containers"][0]["env"]:
        match variable.get("valueFrom"):
            case None:
                value = expand(variable.get("value", ""), variables)
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = read_secret(secrets, name)[key].decode()
            case {"fieldRef": {"fieldPath": path}}:
                label = re.fullmatch(r"metadata\.labels\['(.*)'\]", path)
                value = metadata["labels"].get(label[1], "") if label else fields[path]
            case other:
                raise NotImplementedError(other)
        assert variable["name"] not in variables, f"{variable['name']} is set twice"
        variables[variable["name"]] = value
    return variables


def write_secret_volume(volume: Object, secrets: Secrets, folder: Path) -> None:
    folder.mkdir(parents=True)
    if volume.get("optional") and secrets(volume["secretName"]) is None:
        return
    data = read_secret(secrets, volume["secretName"])
    for item in volume.get("items", [{"key": key, "path": key} for key in data]):
        (folder / item["path"]).write_bytes(data[item["key"]])


def secret(name: str, data: dict[str, str]) -> Object:
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": encoded}


def certificate(host: str, folder: Path) -> dict[str, str]:
    """Returns the data of a Secret for TLS. Its authority is also in ca.crt in `folder`."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    for arguments in [
        "-subj /CN=authority -keyout ca.key -out ca.crt",
        (
            "-subj /CN=node -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{host}"
        ),
    ]:
        subprocess.run(f"{request} {arguments}".split(), cwd=folder, check=True, capture_output=True)
    return {name: (folder / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]}
