"""Builds the package, after generating the messages from the repository's .proto files.

The pinned protoc of grpcio-tools generates `mezzo/v1` and `mezzo/plugin`, and this script adds
the `__init__.py` files. Do not edit those directories; git ignores them.
`python setup.py generate` runs only this step.
"""

import shutil
from pathlib import Path

from setuptools import Command, setup
from setuptools.command.build_py import build_py
from setuptools.command.egg_info import egg_info
from setuptools.command.sdist import sdist

HERE = Path(__file__).resolve().parent
PROTO = HERE.parent.parent / "proto"
SOURCE = HERE / "src"
OUT = SOURCE / "mezzo" / "v1"
PLUGIN_OUT = SOURCE / "mezzo" / "plugin" / "v1"

PACKAGE = "mezzo.v1"
INIT_HEAD = '"""Messages of the v1 API, written by setup.py from the .proto files."""\n\n'


def generate() -> None:
    """Regenerates mezzo/v1 and mezzo/plugin."""
    if not PROTO.is_dir():
        if (OUT / "__init__.py").is_file():
            return  # A source distribution already contains the generated files.
        raise SystemExit(f"{PROTO} does not exist: build from the repository or from an sdist")
    from google.protobuf import descriptor_pb2

    shutil.rmtree(OUT, ignore_errors=True)
    OUT.mkdir(parents=True)
    # Skip the gRPC service definitions, because the clients in this package use HTTP.
    files = sorted(
        str(path.relative_to(PROTO))
        for path in (PROTO / "mezzo" / "v1").glob("*.proto")
        if not path.name.endswith("_service.proto")
    )
    descriptors = OUT / "descriptors.bin"
    run_protoc(f"--descriptor_set_out={descriptors}", *files)
    parsed = descriptor_pb2.FileDescriptorSet.FromString(descriptors.read_bytes())
    descriptors.unlink()
    (OUT / "__init__.py").write_text(init_source(parsed.file))

    shutil.rmtree(PLUGIN_OUT, ignore_errors=True)
    run_protoc(f"--grpc_python_out={SOURCE}", *map(str, PROTO.glob("mezzo/plugin/v1/*.proto")))
    for package in (PLUGIN_OUT.parent, PLUGIN_OUT):
        (package / "__init__.py").touch()


def run_protoc(*arguments: str) -> None:
    import grpc_tools
    from grpc_tools import protoc

    well_known = Path(grpc_tools.__file__).parent / "_proto"
    status = protoc.main(
        [
            "protoc",
            f"--proto_path={PROTO}",
            f"--proto_path={well_known}",
            f"--python_out={SOURCE}",
            f"--pyi_out={SOURCE}",
            *arguments,
        ]
    )
    if status != 0:
        raise SystemExit(f"protoc failed with {status}")


def init_source(files) -> str:
    """Returns `__init__.py`, which exports the common messages and one module per API."""
    lines = [INIT_HEAD]
    names = []
    for file in files:
        module = Path(file.name).stem + "_pb2"
        if file.package != PACKAGE:
            # Export files of other packages, such as `scheduler`, as modules.
            name = Path(file.name).stem
            lines.append(f"from {PACKAGE} import {module} as {name}\n")
            names.append(name)
            continue
        exported = [message.name for message in file.message_type]
        for enum in file.enum_type:
            exported += [enum.name, *(value.name for value in enum.value)]
        if exported:
            items = "".join(f"    {name} as {name},\n" for name in exported)
            lines.append(f"from {PACKAGE}.{module} import (\n{items})\n")
        names += exported
    items = "".join(f'    "{name}",\n' for name in sorted(names))
    return "".join([*lines, f"\n__all__ = [\n{items}]\n"])


class Generate(Command):
    """python setup.py generate"""

    description = "write the messages from the .proto files"
    user_options = []

    def initialize_options(self):
        pass

    def finalize_options(self):
        pass

    def run(self):
        generate()


class BuildPy(build_py):
    def run(self):
        generate()
        super().run()


class EggInfo(egg_info):
    """The first build step. It lists the package's files, so the messages must exist."""

    def run(self):
        if not (PLUGIN_OUT / "__init__.py").is_file():
            generate()
        super().run()


class Sdist(sdist):
    def run(self):
        generate()
        super().run()


setup(
    cmdclass={
        "generate": Generate,
        "build_py": BuildPy,
        "egg_info": EggInfo,
        "sdist": Sdist,
    }
)
