import base64
import os
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from fake_server import FakeServer

from mezzo import Identity, IdentityError, Scheduler, SchedulerDriver, local_server, v1


class Identities(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def file(self, text, name="file"):
        path = self.directory / name
        path.write_text(text)
        return str(path)

    def test_reads_credential_file_from_environment(self):
        credential = self.file('{"principal": "ops", "secret": "open sesame"}')
        identity = Identity.from_environment({"MEZZO_CREDENTIAL": credential, "MEZZO_TOKEN": ""})
        self.assertEqual(identity, Identity(principal="ops", secret="open sesame"))
        self.assertNotIn("sesame", repr(identity))
        header = identity.headers()["Authorization"]
        self.assertEqual(base64.b64decode(header[len("Basic ") :]), b"ops:open sesame")
        self.assertEqual(Identity.from_environment({}).headers(), {})

    def test_a_token_may_be_replaced(self):
        identity = Identity.from_environment({"MEZZO_TOKEN": self.file("one\n")})
        self.assertEqual(identity.headers(), {"Authorization": "Bearer one"})
        self.file("two")
        self.assertEqual(identity.headers(), {"Authorization": "Bearer two"})

    def test_rejects_invalid_settings_without_leaking_secret(self):
        for text in ("hunter2", "[]", '{"principal": "a"}', '{"principal": "a:b", "secret": "hunter2"}'):
            with self.assertRaisesRegex(IdentityError, "must contain") as caught:
                Identity.from_environment({"MEZZO_CREDENTIAL": self.file(text)})
            self.assertNotIn("hunter2", str(caught.exception))
        with self.assertRaisesRegex(IdentityError, "cannot read /absent"):
            Identity.from_environment({"MEZZO_CREDENTIAL": "/absent"})
        for fields in (
            {"principal": "a"},
            {"principal": "a", "secret": "b", "token_file": "c"},
            {"tls_ca": "a", "tls_cert": "b"},
            {"tls_cert": "a", "tls_key": "b"},
        ):
            with self.assertRaises(IdentityError, msg=str(fields)):
                Identity(**fields)


class LocalServers(unittest.TestCase):
    def connection(self, listen_host, connect_host):
        family = socket.AF_INET6 if ":" in listen_host else socket.AF_INET
        server = socket.create_server(
            (listen_host, 0), family=family, dualstack_ipv6=listen_host == "::"
        )
        self.addCleanup(server.close)
        client = socket.create_connection((connect_host, server.getsockname()[1]))
        self.addCleanup(client.close)
        accepted, _ = server.accept()
        self.addCleanup(accepted.close)
        return client

    def test_detects_server_of_untrusted_user(self):
        for listen_host, connect_host in (("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")):
            client = self.connection(listen_host, connect_host)
            local_server.check(client)
            with mock.patch.object(local_server, "_trusted_users", return_value=set()):
                with self.assertRaisesRegex(PermissionError, "runs as user"):
                    local_server.check(client)

    def test_connection_that_root_accepted_belongs_to_the_listening_user(self):
        """The attack: a user listens with AF_SMC, and the kernel accepts connections as root."""
        with socket.create_server(("127.0.0.1", 0)) as server:
            os.fchown(server.fileno(), 54321, -1)
            with socket.create_connection(server.getsockname()) as client, server.accept()[0]:
                with self.assertRaisesRegex(PermissionError, "runs as user 54321"):
                    local_server.check(client)

    def test_server_on_secondary_address_is_local_even_without_a_socket(self):
        """The attack: with SYN cookies, a server keeps its socket out of the kernel's table."""
        script = """if True:
            import subprocess
            from mezzo.local_server import _address, _owner
            subprocess.run("ip link set lo up".split(), check=True)
            for ip in ("192.0.2.1/24", "192.0.2.2/24", "2001:db8::2"):
                subprocess.run(["ip", "address", "add", ip, "dev", "lo"], check=True)
            for peer in ("192.0.2.2", "198.51.100.1", "2001:db8::2", "2001:db8::3"):
                own = "2001:db8::1" if ":" in peer else "192.0.2.1"
                print(_owner(_address((own, 40000)), _address((peer, 5050)))[0])
        """
        command = ["unshare", "--net", sys.executable, "-c", script]
        is_local = subprocess.check_output(command, text=True).split()
        self.assertEqual(is_local, ["True", "False", "True", "False"])

    def test_sends_no_secret_to_untrusted_server(self):
        Call = v1.scheduler.Call
        master = FakeServer(Call)
        self.addCleanup(master.close)
        identity = Identity(principal="ops", secret="hunter2")
        framework = v1.FrameworkInfo(name="test", user="nobody")
        driver = SchedulerDriver(Scheduler(), framework, master.address, identity=identity)
        with mock.patch.object(local_server, "_trusted_users", return_value=set()):
            with self.assertLogs("mezzo", "WARNING") as logs:
                driver.start()
                while not logs.output:
                    driver.join(0.01)
            self.assertIn("sent no credential to the", logs.output[0])
            self.assertTrue(master.sessions.empty())
        # The user is trusted again.
        master.accept()
        driver.stop(teardown=False)
        driver.join()


if __name__ == "__main__":
    unittest.main()
