"""Messages for images, volumes and reserved resources."""

import unittest

import mezzo
from mezzo import v1


class ContainerTest(unittest.TestCase):
    def test_image_makes_a_complete_docker_container(self):
        volumes = [
            mezzo.path_volume("/srv", "/a", read_only=True),
            mezzo.named_volume("data", "/b"),
            mezzo.image_volume("tools:1", "/c"),
        ]
        info = mezzo.container("nginx", volumes=volumes, options=[("shm-size", "1g")])
        self.assertEqual(info.FindInitializationErrors(), [])
        self.assertEqual(info.type, v1.ContainerInfo.DOCKER)
        self.assertEqual(info.docker.parameters[0].key, "shm-size")
        self.assertFalse(info.docker.HasField("config"))
        modes = [volume.mode for volume in info.volumes]
        self.assertEqual(modes, [v1.Volume.RO, v1.Volume.RW, v1.Volume.RW])

    def test_io_limits_apply_with_and_without_an_image(self):
        limits = v1.LinuxInfo.IoLimits(write_bytes_per_second=10 << 20)
        for image in ["nginx", None]:
            info = mezzo.container(image, io_limits=limits)
            self.assertEqual(info.linux_info.io_limits, limits)
            self.assertFalse(mezzo.container(image).HasField("linux_info"))

    def test_network_uses_the_notation_of_the_container_type(self):
        publish = [mezzo.port_mapping(8000, 80)]
        docker = mezzo.on_network(mezzo.container("nginx"), publish=publish).docker
        self.assertEqual(docker.network, docker.BRIDGE)
        self.assertEqual(docker.port_mappings[0].container_port, 80)
        info = mezzo.on_network(
            mezzo.container(), "overlay", publish=publish, egress_limit=10**6
        )
        self.assertEqual(list(info.network_infos[0].port_mappings), publish)
        self.assertEqual(info.bandwidth.egress_bits_per_second, 10**6)
        self.assertEqual(len(mezzo.ports(8000, 8000).ranges.range), 1)

    def test_options_are_not_dropped_without_an_image(self):
        with self.assertRaises(ValueError):
            mezzo.container(options=[("read-only", "true")])

    def test_volume_keeps_the_principal_of_its_reservation(self):
        disk = mezzo.scalar("disk", 64)
        volume = mezzo.persistent_volume(mezzo.reserved(disk, "db", "me"), "v1", "data")
        self.assertEqual(volume.FindInitializationErrors(), [])
        self.assertEqual(volume.disk.persistence.principal, "me")
        self.assertEqual(len(disk.reservations), 0)
