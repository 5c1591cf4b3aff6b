//! Chooses free ports.

use mezzo_toolkit::{OfferPool, STATEFUL_PORTS};
use mezzo_types::Ranges;

use super::{Ports, WantedPorts, in_order_of_choice};

/// Prefers the ports that will probably be free on the agents of later nodes and of replacements.
pub(crate) struct PortChooser {
    /// The ports of the nodes of all services.
    taken: Ranges,
    /// The ports that no node has, and that the offers have in common.
    common: Ranges,
}

impl PortChooser {
    pub fn new<'a>(
        taken: impl Iterator<Item = u16>,
        offers: impl Iterator<Item = &'a OfferPool>,
    ) -> PortChooser {
        let taken = ranges(taken.map(|port| (port.into(), port.into())));
        let mut common = ranges([(1, u16::MAX.into())]);
        common.subtract(&taken);

        for offer in offers {
            // An agent with other ports than its peers must not void the whole preference.
            let narrowed = common.intersection(&unreserved_ports(offer));
            if !narrowed.is_empty() {
                common = narrowed;
            }
        }
        PortChooser { taken, common }
    }

    /// Gives each port that has no number a port of `free`. Omits the ports for which `free` is too
    /// small.
    pub fn choose(&self, wanted: &WantedPorts, free: &Ranges) -> Ports {
        let mut free = free.intersection(&ranges([(1, u16::MAX.into())]));
        for number in wanted.values().filter_map(|port| port.number()) {
            free.subtract(&Ranges::single(number.into()));
        }

        let mut ports = Ports::new();
        for (name, port) in in_order_of_choice(wanted) {
            if let Some(number) = port.number().or_else(|| self.best(&free)) {
                free.subtract(&Ranges::single(number.into()));
                ports.insert(name.clone(), number);
            }
        }
        ports
    }

    fn best(&self, free: &Ranges) -> Option<u16> {
        let mut untaken = free.clone();
        untaken.subtract(&self.taken);
        [&free.intersection(&self.common), &untaken, free].into_iter().find_map(highest)
    }
}

/// Returns the ports of an offer that no node of the service has reserved.
pub(crate) fn unreserved_ports(offer: &OfferPool) -> Ranges {
    offer.remaining().filter(|resource| resource.reservation_role() != Some(offer.role())).ports()
}

/// Descends from the ports that apps use last. Higher ports are the last resort, because the kernel
/// may use them for outgoing connections.
fn highest(ports: &Ranges) -> Option<u16> {
    let preferred = ports.intersection(&ranges([(1, *STATEFUL_PORTS.end())]));
    let (_, last) = preferred.iter().last().or_else(|| ports.iter().last())?;
    last.try_into().ok()
}

fn ranges(pairs: impl IntoIterator<Item = (u64, u64)>) -> Ranges {
    Ranges::from_pairs(pairs).expect("no range should end before it begins")
}

#[cfg(test)]
mod tests {
    use super::super::Port;
    use super::*;

    #[test]
    fn shared_port_gets_the_best_number_and_no_number_is_used_twice() {
        let chooser = PortChooser::new([31999].into_iter(), [].into_iter());
        let wanted = [
            ("a", Port::Auto),
            ("b", Port::Fixed(31998)),
            ("c", Port::Auto),
            ("d", Port::Auto),
            ("e", Port::Auto),
            ("z", Port::Shared(None)),
        ];
        let wanted = wanted.map(|(name, port)| (name.to_owned(), port)).into();

        let ports = chooser.choose(&wanted, &ranges([(31997, 32000), (65535, 70000)]));
        let expected = [("a", 31997), ("b", 31998), ("c", 65535), ("d", 31999), ("z", 32000)];
        assert_eq!(ports, expected.map(|(name, number)| (name.to_owned(), number)).into());
    }
}
