//! A hash that gives the same result on every machine.

use std::fmt;
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// Implements the integer methods of `Hasher` with a 64-bit little-endian layout. The default methods use the native
/// layout.
macro_rules! little_endian_integers {
    () => {
        little_endian_integers!(
            write_u8: u8, write_u16: u16, write_u32: u32, write_u64: u64, write_u128: u128,
            write_i8: i8, write_i16: i16, write_i32: i32, write_i64: i64, write_i128: i128
        );

        #[inline]
        fn write_usize(&mut self, value: usize) {
            self.write_u64(value as u64);
        }

        #[inline]
        fn write_isize(&mut self, value: isize) {
            self.write_i64(value as i64);
        }
    };
    ($($write:ident: $integer:ty),*) => {
        $(
            #[inline]
            fn $write(&mut self, value: $integer) {
                self.write(&value.to_le_bytes());
            }
        )*
    };
}
pub(crate) use little_endian_integers;

/// The number of bytes buffered before hashing, equal to XXH3's streaming block size.
const BUFFER: usize = 256;

/// A portable, streaming 64-bit hash (XXH3).
///
/// The standard hashers may change between releases and write integers in native byte order. `Digest` writes integers
/// in little-endian order and `usize` as 64 bits, so two machines that saw the same events compute the same digest.
///
/// There is an exception: the standard library hashes a slice or `Vec` of primitive integers as raw memory. Wrap
/// multi-byte integers in a newtype if big-endian machines matter.
///
/// The hash is not keyed, so do not use it for untrusted input.
#[derive(Clone)]
pub struct Digest {
    /// The bytes not yet passed to `long`. Most single values fit in this buffer.
    buffer: [u8; BUFFER],
    filled: usize,
    long: Option<Box<Xxh3Default>>,
}

impl Digest {
    /// Creates an empty digest.
    pub fn new() -> Self {
        Self { buffer: [0; BUFFER], filled: 0, long: None }
    }

    /// Returns the digest of a single value.
    pub fn of(value: &(impl Hash + ?Sized)) -> u64 {
        let mut digest = Self::new();
        value.hash(&mut digest);
        digest.finish()
    }

    fn spill(&mut self, bytes: &[u8]) {
        let long = self.long.get_or_insert_default();
        long.update(&self.buffer[..self.filled]);
        self.filled = 0;
        if bytes.len() > BUFFER {
            long.update(bytes);
        } else {
            self.write(bytes);
        }
    }
}

impl Default for Digest {
    fn default() -> Self {
        Self::new()
    }
}

impl Hasher for Digest {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let end = self.filled + bytes.len();
        match self.buffer.get_mut(self.filled..end) {
            Some(place) => {
                place.copy_from_slice(bytes);
                self.filled = end;
            }
            None => self.spill(bytes),
        }
    }

    little_endian_integers!();

    fn finish(&self) -> u64 {
        let rest = &self.buffer[..self.filled];
        match &self.long {
            None => xxh3_64(rest),
            Some(long) => {
                let mut long = Xxh3Default::clone(long);
                long.update(rest);
                long.digest()
            }
        }
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.finish())
    }
}
