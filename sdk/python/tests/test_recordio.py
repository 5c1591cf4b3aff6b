import unittest

from mezzo import recordio
from mezzo.errors import Protocol


class RecordIO(unittest.TestCase):
    def test_decodes_records_at_any_chunk_size(self):
        records = [b"", b"a", b"12\n", b"x" * 300]
        stream = b"".join(recordio.encode(record) for record in records)
        for size in (1, 2, 3, 7, len(stream)):
            decoder = recordio.Decoder()
            chunks = (stream[start : start + size] for start in range(0, len(stream), size))
            decoded = [record for chunk in chunks for record in decoder.push(chunk)]
            self.assertEqual(decoded, records, size)

    def test_rejects_invalid_length_immediately(self):
        for stream in (b"x", b"-1\n", b"\n", b"1" * 21, b" 1\na", b"1 \na"):
            with self.assertRaises(Protocol, msg=stream):
                list(recordio.Decoder().push(stream))

    def test_rejects_oversized_record_from_its_header(self):
        with self.assertRaisesRegex(Protocol, "record of 11 bytes is longer than the limit of 10"):
            list(recordio.Decoder(limit=10).push(b"11\n"))


if __name__ == "__main__":
    unittest.main()
