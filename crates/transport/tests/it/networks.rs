//! The list of load balancers.

use conclave_transport::Network;

#[test]
fn a_network_contains_exactly_its_addresses() {
    for (network, inside, outside) in [
        ("10.0.0.5", "10.0.0.5", "10.0.0.4"),
        ("10.0.0.5", "::ffff:10.0.0.5", "::10.0.0.5"),
        ("10.0.2.0/23", "10.0.3.255", "10.0.4.0"),
        ("10.0.0.0/8", "10.255.255.255", "11.0.0.0"),
        ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
        ("2001:db8::/32", "2001:db8::", "32.1.13.184"),
        ("::1", "::1", "127.0.0.1"),
    ] {
        let parsed: Network = network.parse().unwrap();
        assert!(parsed.contains(inside.parse().unwrap()), "{network} lacks {inside}");
        assert!(!parsed.contains(outside.parse().unwrap()), "{network} has {outside}");
    }
}

#[test]
fn a_doubtful_network_is_refused_with_its_flaw() {
    for (texts, flaw) in [
        (&["", "lb.example.test", "10.0.0.5:80", "10.0.0.0/", "10.0.0.0/33"][..], "IP addresses"),
        (&["10.0.0.0/+8", "010.0.0.1", " 10.0.0.5", "::1/129"], "IP addresses"),
        (&["0.0.0.0/0", "10.0.0.0/7", "::/0", "2001:db8::/31"], "too wide"),
        (&["0.0.0.0", "::"], "not the address of a host"),
        (&["::ffff:10.0.0.5", "::ffff:0:0/96"], "mapped"),
        (&["10.0.1.5/24", "2001:db8::1/64"], "bits set"),
    ] {
        for text in texts {
            let error = text.parse::<Network>().unwrap_err().to_string();
            assert!(error.contains(flaw), "{text}: {error}");
        }
    }
}
