from dataclasses import replace
from itertools import combinations

from conclave_reader.shares import SHARE_FILE_BYTES_MAX, combine_shares, read_share

from .support import MANIFEST, OPERATOR_KEY, SHARE_FILES, TestCase, flip

SHARES = [read_share(path) for path in SHARE_FILES]
THRESHOLD = MANIFEST["threshold"]


class SharesTest(TestCase):
    def test_any_k_shares_give_the_key_of_the_domain(self) -> None:
        self.assertEqual(OPERATOR_KEY.domain_id.hex(), MANIFEST["domain_id"])
        for shares in combinations(SHARES, THRESHOLD):
            self.assertEqual(combine_shares(shares), OPERATOR_KEY)

    def test_too_few_shares_are_refused(self) -> None:
        for shares in combinations(SHARES, THRESHOLD - 1):
            with self.refused("too few shares"):
                combine_shares(shares)
            with self.refused("given twice"):
                combine_shares([*shares, shares[0]])
            with self.refused("do not combine"):
                combine_shares([replace(share, threshold=THRESHOLD - 1) for share in shares])

    def test_a_wrong_share_is_refused_even_among_enough_good_ones(self) -> None:
        with self.refused("do not combine"):
            combine_shares([*SHARES[:-1], replace(SHARES[-1], y=flip(SHARES[-1].y, 0))])
        with self.refused("same domain"):
            combine_shares([*SHARES[:-1], replace(SHARES[-1], domain_id=bytes(16))])

    def test_every_changed_byte_is_refused(self) -> None:
        data = SHARE_FILES[0].read_bytes().strip()
        path = self.write(data)
        for offset in range(len(data)):
            path.write_bytes(flip(data, offset))
            with self.subTest(offset), self.refused():
                read_share(path)

    def test_a_large_file_is_refused(self) -> None:
        with self.refused("exceeds the limit"):
            read_share(self.write(bytes(SHARE_FILE_BYTES_MAX + 1)))
