//! Hashes and ids that agents write.

/// FNV-1a. The same on all nodes.
pub(crate) fn fnv1a(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The id of a service or task with this random number: 25 base-36 digits, as Docker's.
pub(crate) fn id(mut number: u128) -> String {
    let digit = |_| {
        let digit = u32::try_from(number % 36).unwrap_or_default();
        number /= 36;
        char::from_digit(digit, 36).unwrap_or('0')
    };
    (0..25).map(digit).collect()
}
