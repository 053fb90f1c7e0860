//! The random numbers of a seed. The SDKs for Python and TypeScript compute the same ones.

use afdg_types::Seed;
use shake::{ExtendableOutput, Shake256};

/// Numbers in one output of SHAKE256. They need a single permutation.
const BLOCK_NUMBERS: usize = 16;

/// A generator. For a seed with a secret, each block of numbers is SHAKE256 (FIPS 202) of the seed and the block's position.
pub struct Random {
    seed: Seed,
    drawn: u64,
    /// Boxed, because most turns draw no number.
    block: Option<Box<[[u8; 8]; BLOCK_NUMBERS]>>,
}

impl Random {
    /// Begins at the first number of `seed`.
    pub fn new(seed: Seed) -> Self {
        Self { seed, drawn: 0, block: None }
    }

    /// Returns the seed of all its numbers.
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// Draws one number.
    pub fn next_u64(&mut self) -> u64 {
        let (position, offset) = (self.drawn / BLOCK_NUMBERS as u64, self.drawn as usize % BLOCK_NUMBERS);
        self.drawn += 1;
        if !self.seed.has_secret() {
            return split_mix(self.seed.number(), self.drawn);
        }
        let block = self.block.get_or_insert_default();
        if offset == 0 {
            let input = [self.seed.to_bytes(), position.to_be_bytes().into()].concat();
            Shake256::digest_xof(input, block.as_flattened_mut());
        }
        u64::from_be_bytes(block[offset])
    }

    /// Draws two numbers, of which the first gives the high bits.
    pub fn next_u128(&mut self) -> u128 {
        u128::from(self.next_u64()) << 64 | u128::from(self.next_u64())
    }
}

/// Returns an output of SplitMix64 (Steele, Lea and Flood, 2014). `position` counts from 1.
fn split_mix(seed: u64, position: u64) -> u64 {
    let mut mixed = seed.wrapping_add(position.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are those of OpenSSL's SHAKE256. Stored turns depend on them.
    #[test]
    fn the_numbers_of_a_secret_never_change() {
        let mut random = Random::new(Seed::with_secret(7, 1));
        let numbers: Vec<u64> = (0..17).map(|_| random.next_u64()).collect();
        assert_eq!(
            [numbers[0], numbers[15], numbers[16]],
            [0xcfa4_5ee5_1fac_ee24, 0x293a_2c62_586a_91f7, 0x0f57_f29b_e26c_1310]
        );
    }
}
