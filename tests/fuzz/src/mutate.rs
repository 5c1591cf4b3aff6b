//! Mutates valid inputs. Nearly valid inputs reach more code than random bytes do.

/// A seeded random number generator (SplitMix64, Steele et al. 2014).
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next_u64() % (end as u64).max(1)).unwrap_or(0)
    }

    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.next_u64() as u8).collect()
    }
}

/// Maximum size of a generated input, in bytes.
const INPUT_BYTES_MAX: usize = 64 * 1024;

/// Tokens that tend to break parsers: boundary values, wrong lengths and deep nesting.
const TOKENS: [&[u8]; 18] = [
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xff\xff\xff\xff\x0f",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80",
    b"\x00\x00\x00\x00\x00\x00\xf0\x7f",
    b"\x00\x00\x00\x00\x00\x00\xf8\x7f",
    b"\xff\xff\xff\xff\xff\xff\xef\x7f",
    b"\x0b\x13\x1b\x23",
    b"18446744073709551616\n",
    b"1152921504606846976\n",
    b"-1",
    b"1e999",
    b"[[[[[[[[[[[[[[[[",
    b"{\"a\":{\"a\":{\"a\":",
    b"null",
    b"\\u0000",
    b"\xed\xa0\x80",
    b"\n",
    b"9223372036854775808",
];

/// Mutates `input` in a few places, sometimes by splicing in part of another input.
pub fn mutate(input: &mut Vec<u8>, others: &[Vec<u8>], rng: &mut Rng) {
    for _ in 0..=rng.below(5) {
        let start = rng.below(input.len() + 1);
        let end = (start + rng.below(32) + 1).min(input.len());
        match rng.below(9) {
            0 if start < input.len() => input[start] = rng.next_u64() as u8,
            1 if start < input.len() => input[start] ^= 1 << rng.below(8),
            2 => {
                let length = rng.below(16);
                let inserted = rng.bytes(length);
                input.splice(start..start, inserted);
            }
            3 if start < end => {
                input.drain(start..end);
            }
            4 if start < end => {
                let copy = input[start..end].to_vec();
                let times = if rng.below(20) == 0 { 1000 } else { 1 + rng.below(3) };
                input.splice(start..start, copy.repeat(times));
            }
            5 if rng.below(4) == 0 => input.truncate(start),
            6 if !others.is_empty() => {
                let other = &others[rng.below(others.len())];
                let from = rng.below(other.len() + 1);
                input.truncate(start);
                input.extend_from_slice(&other[from..]);
            }
            7 => {
                let token = TOKENS[rng.below(TOKENS.len())];
                let end =
                    if rng.below(2) == 0 { start } else { (start + token.len()).min(input.len()) };
                input.splice(start..end, token.iter().copied());
            }
            _ if start < input.len() => input[start] = input[start].wrapping_add(1),
            _ => {}
        }
    }
    input.truncate(INPUT_BYTES_MAX);
}
