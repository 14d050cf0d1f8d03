//! The address that an interface had before the one that this node uses now. Pure.
//!
//! If the interface has both, one of them is likely a floating address, and only the operator knows which. So the former address is stored
//! for the finding `former-address`. It has no influence on the choice of an address.

use super::addresses::InterfaceAddr;

/// The former addresses after a move from `before` to `now`: one at most for each interface and family.
///
/// A node that returns to its former address has only borrowed the other one, and forgets it.
pub(crate) fn after_move(
    former: &[InterfaceAddr],
    before: &[InterfaceAddr],
    now: &[InterfaceAddr],
) -> Vec<InterfaceAddr> {
    let mut former = former.to_vec();
    for new in now.iter().filter(|new| !before.contains(new)) {
        let has_returned = former.contains(new);
        former.retain(|old| !old.is_same_place(new));
        if !has_returned {
            former.extend(before.iter().find(|old| old.is_same_place(new)).cloned());
        }
    }
    former
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_keeps_the_last_address_of_each_interface_and_a_return_forgets_it() {
        // An address is its last byte: below 200 on eth1, and on eth2 from there on.
        let addresses = |bytes: &[u8]| {
            let address = |byte: &u8| InterfaceAddr {
                name: if *byte < 200 { "eth1" } else { "eth2" }.to_owned(),
                ip: [10, 0, 0, *byte].into(),
            };
            Vec::from_iter(bytes.iter().map(address))
        };
        let cases: [(&[&[u8]], &[u8]); 8] = [
            (&[&[], &[1], &[1]], &[]),
            (&[&[1], &[100], &[100]], &[1]),
            (&[&[1], &[100], &[1]], &[]),
            (&[&[1], &[100], &[1], &[100]], &[1]),
            (&[&[1], &[2], &[100]], &[2]),
            (&[&[1], &[201]], &[]),
            (&[&[1, 201], &[100, 201], &[100, 202]], &[1, 201]),
            // The advertised address and the data-path address are on one interface.
            (&[&[1, 2], &[1, 2]], &[]),
        ];
        for (steps, expected) in cases {
            let step = |former: Vec<_>, pair: &[&[u8]]| after_move(&former, &addresses(pair[0]), &addresses(pair[1]));
            assert_eq!(steps.windows(2).fold(Vec::new(), step), addresses(expected), "{steps:?}");
        }
    }
}
