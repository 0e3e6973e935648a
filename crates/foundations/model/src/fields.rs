//! Reads consecutive big-endian integers, as the files on disk store them.

/// A reader of big-endian fields. Each method returns `None` and consumes nothing if too few bytes are left.
#[derive(Clone, Copy, Debug)]
pub struct FieldReader<'a>(
    /// The unread bytes.
    pub &'a [u8],
);

impl FieldReader<'_> {
    /// The next `N` bytes.
    pub fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*field)
    }

    /// The next two bytes, big-endian.
    pub fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_be_bytes)
    }

    /// The next four bytes, big-endian.
    pub fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_be_bytes)
    }

    /// The next eight bytes, big-endian.
    pub fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_be_bytes)
    }

    /// The next eight bytes, big-endian and signed.
    pub fn i64(&mut self) -> Option<i64> {
        self.take().map(i64::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_taken_in_order_until_there_are_too_few_bytes() {
        let mut fields = FieldReader(&[0, 1, 0, 0, 0, 2, 255, 255, 255, 255, 255, 255, 255, 255, 7, 9]);
        assert_eq!((fields.u16(), fields.u32(), fields.i64()), (Some(1), Some(2), Some(-1)));
        assert_eq!((fields.u64(), fields.u32()), (None, None));
        assert_eq!((fields.take(), fields.0), (Some([7]), &[9][..]));
    }
}
