//! The address that a released node has advertised.

use callboard_tests::binaries;
use callboard_tests::stored::{Fixture, since};

use crate::default_address::{advertised, configure, host_with_two_addresses};

/// Without its stored address, a node that has data would take that of the default route.
#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_node_keeps_its_stored_address() {
    let host = host_with_two_addresses();
    configure(&host, "route add default dev eth0");

    for release in since("87f10091") {
        let fixture = Fixture::open(*release, "address", |fixture| {
            let address = advertised(&release.control(), &host, fixture.path());
            assert_eq!(address, "10.0.0.2");
        });
        let address = advertised(&binaries::control(), &host, fixture.path());
        assert_eq!(address, "10.0.0.2");
    }
}
