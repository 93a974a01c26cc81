//! Members that are unreachable, do not respond, or have no quorum.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use quorate_etcd::{Client, ConnectError, EtcdError, Hello, Timeouts, answers};

use crate::lab::{Authority, Lab, SOON, eventually, may_have_applied};

#[tokio::test(flavor = "multi_thread")]
async fn foreign_certificates_are_told_apart_from_silence() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let outsider = Authority::new("somebody-else");

    // The client does not trust the member's CA.
    let client = Client::connect(
        &lab.client_url(1),
        Some(&outsider.client(&lab.authority)),
        Timeouts::default(),
    )
    .unwrap();
    let err = client.status(SOON).await.unwrap_err();
    let EtcdError::Unreachable { source, .. } = &err else {
        panic!("{err:?}")
    };
    assert!(
        matches!(
            source.tls(),
            Some(rustls::Error::InvalidCertificate(
                rustls::CertificateError::UnknownIssuer
            ))
        ),
        "{err:?}"
    );
    assert!(!may_have_applied(&err));

    // The member does not trust the client's CA.
    let client = Client::connect(
        &lab.client_url(1),
        Some(&lab.authority.client(&outsider)),
        Timeouts::default(),
    )
    .unwrap();
    let err = client.put(b"a", b"1", SOON).await.unwrap_err();
    let EtcdError::Unreachable { source, .. } = &err else {
        panic!("{err:?}")
    };
    assert!(matches!(source, ConnectError::Tls(_)), "{err:?}");
    assert!(!may_have_applied(&err));
    eprintln!("a stranger's certificate: {source:?}");

    // The member's certificate is valid for other addresses only.
    lab.start(7, "new", &[7], &[]);
    let m7 = lab.client(7);
    let wrong_name = eventually(Duration::from_secs(20), "m7 listens", || async {
        match m7.status(SOON).await.unwrap_err() {
            EtcdError::Unreachable {
                source: ConnectError::Tcp(_),
                ..
            } => None,
            err => Some(err),
        }
    })
    .await;
    let EtcdError::Unreachable { source, .. } = &wrong_name else {
        panic!("{wrong_name:?}")
    };
    assert!(
        matches!(
            source.tls(),
            Some(rustls::Error::InvalidCertificate(
                rustls::CertificateError::NotValidForNameContext { .. }
            ))
        ),
        "{wrong_name:?}"
    );

    // No process listens on the port.
    let err = lab.client(2).status(SOON).await.unwrap_err();
    let EtcdError::Unreachable {
        source: ConnectError::Tcp(source),
        ..
    } = &err
    else {
        panic!("{err:?}")
    };
    assert_eq!(source.kind(), std::io::ErrorKind::ConnectionRefused);
    assert!(!may_have_applied(&err));

    // A client without TLS cannot use a member that requires it.
    let plain = lab.client_url(1).replace("https", "http");
    let err = Client::connect(&plain, None, Timeouts::default())
        .unwrap()
        .status(SOON)
        .await
        .unwrap_err();
    assert!(matches!(err, EtcdError::Broken { .. }), "{err:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_member_is_a_deadline() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    let m1 = lab.client(1);
    m1.status(SOON).await.unwrap();
    lab.freeze(1);
    let started = Instant::now();
    let err = m1
        .put(b"a", b"1", Duration::from_millis(700))
        .await
        .unwrap_err();
    assert!(
        matches!(err, EtcdError::Deadline { answer: None, .. }),
        "{err:?}"
    );
    assert!(may_have_applied(&err));
    assert!(
        started.elapsed() < Duration::from_secs(3),
        "{:?}",
        started.elapsed()
    );
    // A new connection gets only as far as the kernel, which completes the TCP handshake for a stopped process.
    let impatient = Timeouts {
        connect: Duration::from_millis(500),
        ..Timeouts::default()
    };
    let fresh = Client::connect(&lab.client_url(1), Some(&lab.tls()), impatient).unwrap();
    let err = fresh.put(b"b", b"1", SOON).await.unwrap_err();
    assert!(
        matches!(
            err,
            EtcdError::Unreachable {
                source: ConnectError::Silent {
                    phase: "TLS handshake",
                    ..
                },
                ..
            }
        ),
        "{err:?}"
    );
    assert!(!may_have_applied(&err));
    lab.thaw(1);
    m1.put(b"c", b"1", SOON).await.unwrap();
    eprintln!(
        "the write that timed out was applied: {}",
        m1.get(b"a", SOON).await.unwrap().is_some()
    );
    assert_eq!(m1.get(b"b", SOON).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_a_member_still_says_so() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1, 2, 3], &[]).await;
    lab.leader(&[1, 2, 3]).await;
    let m1 = lab.client(1);
    lab.kill(2);
    lab.kill(3);
    let status = eventually(Duration::from_secs(20), "m1 sees no leader", || async {
        m1.status(SOON).await.ok().filter(|s| s.leader.is_none())
    })
    .await;
    assert_eq!(status.errors, ["etcdserver: no leader"]);
    assert_eq!(m1.members(false, SOON).await.unwrap().len(), 3);
    assert_eq!(m1.get_local(b"a", SOON).await.unwrap(), None);
    // With a long enough deadline the client gets etcd's own error text. etcd times out after 5 s and two election timeouts, 7 s by default. A
    // linearizable read that arrives during another one waits for that one first, so it takes up to 14 s.
    let patient = Duration::from_secs(20);
    let (read, write, list, remove) = tokio::join!(
        m1.get(b"a", patient),
        m1.put(b"a", b"1", patient),
        m1.members(true, patient),
        m1.member_remove(status.member_id, patient),
    );
    for (what, err) in [
        ("read", read.unwrap_err()),
        ("write", write.unwrap_err()),
        ("list", list.unwrap_err()),
        ("remove", remove.unwrap_err()),
    ] {
        eprintln!("{what}: {err} may_have_applied={}", may_have_applied(&err));
        if what == "remove" {
            assert!(matches!(err, EtcdError::UnhealthyCluster), "{err:?}");
        } else {
            assert!(
                matches!(
                    err,
                    EtcdError::Deadline {
                        answer: Some(_),
                        ..
                    }
                ),
                "{what}: {err:?}"
            );
        }
    }
}

/// A host without a certificate can check whether packets of both sizes pass, on both of etcd's ports. A stopped member does not respond.
#[tokio::test(flavor = "multi_thread")]
async fn hellos_are_answered_without_a_certificate() {
    let Some(mut lab) = Lab::new() else { return };
    lab.bootstrap(&[1], &[]).await;
    for port in [2379, 2380] {
        let address = SocketAddr::new(lab.ip(1).into(), port);
        for hello in [Hello::Small, Hello::Full] {
            for _ in 0..10 {
                assert!(answers(address, hello, SOON).await, "{hello:?} at {port}");
            }
        }
    }
    lab.freeze(1);
    let address = SocketAddr::new(lab.ip(1).into(), 2379);
    assert!(!answers(address, Hello::Small, Duration::from_millis(300)).await);
    lab.thaw(1);
}
