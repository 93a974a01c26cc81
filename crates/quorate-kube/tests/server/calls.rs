//! Requests as the server receives them, and responses as the client parses them.

use quorate_kube::{
    Client, Content, Credentials, FieldManager, KubeError, Listing, PatchKind, Reason, Request,
};
use serde_json::json;
use zeroize::Zeroizing;

use super::fake::{HTTP1, Manner, Reply, SOON, Server, status};

#[tokio::test]
async fn each_verb_is_the_request_that_kubernetes_expects() {
    let server = Server::start(|_| Reply::Json(200, json!({"metadata": {"name": "x"}}))).await;
    let client = server.client();
    let object = json!({"kind": "ConfigMap"});
    let one = "/api/v1/namespaces/default/configmaps/x";
    let all = "/api/v1/namespaces/default/configmaps";
    assert_eq!(
        client.get(one, SOON).await.unwrap()["metadata"]["name"],
        "x"
    );
    client.create(all, &object, SOON).await.unwrap();
    client.replace(one, &object, SOON).await.unwrap();
    client
        .patch(one, PatchKind::Json, &json!([]), SOON)
        .await
        .unwrap();
    client
        .patch(one, PatchKind::Merge, &object, SOON)
        .await
        .unwrap();
    client
        .patch(one, PatchKind::Strategic, &object, SOON)
        .await
        .unwrap();
    client
        .patch(
            one,
            PatchKind::Apply(FieldManager {
                name: "a b",
                force: false,
            }),
            &object,
            SOON,
        )
        .await
        .unwrap();
    client.delete(one, SOON).await.unwrap();
    let seen: Vec<_> = server
        .seen()
        .into_iter()
        .map(|s| (s.method, s.path, s.content_type))
        .collect();
    let expected = [
        ("GET", one.to_owned(), None),
        ("POST", all.to_owned(), Some("application/json")),
        ("PUT", one.to_owned(), Some("application/json")),
        ("PATCH", one.to_owned(), Some("application/json-patch+json")),
        (
            "PATCH",
            one.to_owned(),
            Some("application/merge-patch+json"),
        ),
        (
            "PATCH",
            one.to_owned(),
            Some("application/strategic-merge-patch+json"),
        ),
        (
            "PATCH",
            format!("{one}?fieldManager=a%20b&force=false"),
            Some("application/apply-patch+yaml"),
        ),
        ("DELETE", one.to_owned(), None),
    ];
    assert_eq!(
        seen,
        expected.map(|(m, p, c)| (m.to_owned(), p, c.map(str::to_owned)))
    );
    assert_eq!(server.seen()[2].body, object);
    assert_eq!(server.connections(), 1, "one connection serves all calls");
}

#[tokio::test]
async fn http1_keeps_its_connection_too() {
    let manner = Manner {
        alpn: HTTP1,
        ..Manner::default()
    };
    let server = Server::with(manner, |_| Reply::Json(200, json!({}))).await;
    let client = server.client();
    for _ in 0..3 {
        client.get("/version", SOON).await.unwrap();
    }
    assert_eq!(server.connections(), 1);
    let (a, b) = tokio::join!(client.get("/a", SOON), client.get("/b", SOON));
    assert!(a.is_ok() && b.is_ok());
}

#[tokio::test]
async fn callers_at_the_same_time_share_a_connection() {
    let server = Server::start(|_| Reply::Json(200, json!({}))).await;
    let client = server.client();
    let calls = (0..20).map(|n| {
        let client = client.clone();
        tokio::spawn(async move { client.get(&format!("/{n}"), SOON).await })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.unwrap().unwrap();
    }
    assert_eq!((server.connections(), server.seen().len()), (1, 20));
}

#[tokio::test]
async fn credentials_are_shown_to_the_server_and_nobody_else() {
    let server = Server::start(|_| Reply::Text(200, "ok".to_owned())).await;
    let token = server.kubeconfig(Credentials::Token(Zeroizing::new("s3cret".to_owned())));
    let client = Client::new(&token, Some(server.address)).unwrap();
    assert!(client.readyz(SOON).await.unwrap().is_ready());
    let certificate = server.kubeconfig(server.certificate());
    Client::new(&certificate, Some(server.address))
        .unwrap()
        .readyz(SOON)
        .await
        .unwrap();
    Client::new(&certificate.anonymous(), Some(server.address))
        .unwrap()
        .readyz(SOON)
        .await
        .unwrap();
    let seen: Vec<_> = server.seen().into_iter().map(|s| s.authorization).collect();
    assert_eq!(
        seen,
        [
            Some("Bearer s3cret".to_owned()),
            Some("certificate".to_owned()),
            None
        ]
    );
    let shown = format!("{token:?} {certificate:?} {client:?}");
    assert!(
        !shown.contains("s3cret") && !shown.contains("PRIVATE"),
        "{shown}"
    );
}

#[tokio::test]
async fn not_ready_is_an_answer() {
    let server = Server::start(|_| {
        Reply::Text(
            500,
            "[-]etcd failed: reason withheld\nreadyz check failed".to_owned(),
        )
    })
    .await;
    let readyz = server.client().readyz(SOON).await.unwrap();
    assert_eq!((readyz.status, readyz.is_ready()), (500, false));
    assert!(readyz.body.contains("[-]etcd failed"));
    assert_eq!(server.seen()[0].path, "/readyz?verbose");
}

#[tokio::test]
async fn a_list_follows_its_pages() {
    let server = Server::start(|seen| match seen.path.as_str() {
        "/api/v1/pods?labelSelector=a&limit=500" => {
            Reply::Json(200, json!({"metadata": {"resourceVersion": "10", "continue": "next/page=="}, "items": [{"n": 1}, {"n": 2}]}))
        }
        "/api/v1/pods?labelSelector=a&limit=500&continue=next%2Fpage%3D%3D" => Reply::Json(200, json!({"metadata": {"resourceVersion": "10"}, "items": [{"n": 3}]})),
        _ => status(400, "BadRequest", "unexpected"),
    })
    .await;
    let list = server
        .client()
        .list("/api/v1/pods?labelSelector=a", SOON)
        .await
        .unwrap();
    assert_eq!(
        (list.items.len(), list.resource_version.as_str()),
        (3, "10")
    );
}

/// Pages like the API server does: `limit` counts objects, whatever their size, and a token refers to the next page.
fn page(path: &str, objects: usize, bytes_each: usize) -> Reply {
    let number = |key: &str| {
        let rest = path.split_once(&format!("{key}="))?.1;
        rest.split('&').next()?.parse::<usize>().ok()
    };
    let from = number("continue").unwrap_or_default();
    let to = objects.min(from + number("limit").expect("a limit"));
    let items: Vec<_> = (from..to)
        .map(|n| json!({"metadata": {"name": n.to_string()}, "spec": "x".repeat(bytes_each)}))
        .collect();
    let more = if to < objects {
        to.to_string()
    } else {
        String::new()
    };
    Reply::Json(
        200,
        json!({"metadata": {"resourceVersion": "7", "continue": more}, "items": items}),
    )
}

#[tokio::test]
async fn pages_are_bounded_in_bytes_and_not_only_in_objects() {
    // The same proportions as 10,000 Secrets, and 1,500 CustomResourceDefinitions of 100 KB, in pages of 8 MiB.
    for (objects, bytes_each, pages_max) in [(10_000, 20, 40), (1_500, 1_000, 60), (20, 60_000, 25)]
    {
        let server = Server::start(move |seen| page(&seen.path, objects, bytes_each)).await;
        let listing = Listing {
            page_bytes_max: 80 << 10,
            ..Listing::of("/apis/x/v1/things", SOON)
        };
        let mut names = Vec::new();
        let version = server
            .client()
            .each(listing, |item| {
                names.push(item["metadata"]["name"].to_string())
            })
            .await
            .unwrap();
        let expected: Vec<_> = (0..objects).map(|n| format!("\"{n}\"")).collect();
        assert!(names == expected, "{} of {objects}, in order", names.len());
        assert_eq!(version, "7");
        let asked = server.seen().len();
        assert!(asked <= pages_max, "{objects} objects in {asked} pages");
    }
}

#[tokio::test]
async fn after_a_small_first_page_no_page_is_requested_twice() {
    let server = Server::start(|seen| page(&seen.path, 1_500, 1_000)).await;
    let listing = Listing {
        page_bytes_max: 80 << 10,
        first_page: 40,
        ..Listing::of("/apis/x/v1/things", SOON)
    };
    server.client().each(listing, |_| {}).await.unwrap();
    let seen = server.seen();
    let first = seen.iter().filter(|seen| !seen.path.contains("continue="));
    assert_eq!(first.count(), 1);
}

#[tokio::test]
async fn one_object_that_is_too_large_ends_a_list() {
    let server = Server::start(|seen| page(&seen.path, 3, 10_000)).await;
    let listing = Listing {
        page_bytes_max: 5_000,
        ..Listing::of("/api/v1/secrets", SOON)
    };
    let err = server.client().each(listing, |_| {}).await.unwrap_err();
    assert!(matches!(err, KubeError::TooLarge { .. }), "{err:?}");
}

#[tokio::test]
async fn a_server_that_hangs_is_told_from_one_that_has_much_to_say() {
    let server = Server::start(|_| Reply::Silence).await;
    let listing = Listing {
        page_within: std::time::Duration::from_millis(50),
        ..Listing::of("/api/v1/secrets", SOON * 100)
    };
    let err = server.client().each(listing, |_| {}).await.unwrap_err();
    assert!(matches!(err, KubeError::Deadline { .. }), "{err:?}");
}

#[tokio::test]
async fn metadata_alone_is_asked_for_by_name() {
    let server = Server::start(|seen| page(&seen.path, 1, 1)).await;
    let listing = Listing {
        content: Content::Metadata,
        ..Listing::of("/api/v1/nodes", SOON)
    };
    server.client().each(listing, |_| {}).await.unwrap();
    let accept = server.seen()[0].accept.clone();
    assert!(accept.is_some_and(|accept| accept.contains("as=PartialObjectMetadataList")));
}

#[tokio::test]
async fn refusals_are_told_apart_and_never_applied() {
    for (code, word, reason) in [
        (400, "BadRequest", Reason::BadRequest),
        (401, "Unauthorized", Reason::Unauthorized),
        (403, "Forbidden", Reason::Forbidden),
        (404, "NotFound", Reason::NotFound),
        (409, "AlreadyExists", Reason::AlreadyExists),
        (409, "Conflict", Reason::Conflict),
        (410, "Expired", Reason::Expired),
        (422, "Invalid", Reason::Invalid),
        (429, "TooManyRequests", Reason::TooManyRequests),
    ] {
        let server = Server::start(move |_| status(code, word, "no\u{1b}[2J")).await;
        let err = server
            .client()
            .create("/api/v1/namespaces", &json!({}), SOON)
            .await
            .unwrap_err();
        assert_eq!(err.reason(), Some(&reason));
        assert!(err.definitely_not_applied(), "{err}");
        assert_eq!(err.is_too_old(), code == 410);
        assert!(!err.to_string().contains('\u{1b}'), "{err}");
    }
}

#[tokio::test]
async fn after_a_servers_own_failure_nobody_knows() {
    for (code, word) in [
        (500, "InternalError"),
        (503, "ServiceUnavailable"),
        (504, "Timeout"),
        (500, "ServerTimeout"),
    ] {
        let server =
            Server::start(move |_| status(code, word, "etcdserver: request timed out")).await;
        let err = server
            .client()
            .create("/api/v1/namespaces", &json!({}), SOON)
            .await
            .unwrap_err();
        assert!(matches!(err, KubeError::Status { .. }), "{err:?}");
        assert!(!err.definitely_not_applied(), "{err}");
    }
    // A response from a proxy that is not an API server.
    let server = Server::start(|_| Reply::Text(503, "<html>no backend".to_owned())).await;
    let err = server.client().get("/version", SOON).await.unwrap_err();
    assert_eq!(err.reason(), Some(&Reason::ServiceUnavailable));
    assert!(err.to_string().contains("<html>no backend"), "{err}");
}

#[tokio::test]
async fn answers_that_are_no_answers() {
    let server = Server::start(|_| Reply::Text(201, "OK".to_owned())).await;
    let err = server
        .client()
        .create("/api/v1/namespaces", &json!({}), SOON)
        .await
        .unwrap_err();
    assert!(matches!(err, KubeError::NotJson { .. }), "{err:?}");
    assert!(!err.definitely_not_applied());

    let server = Server::start(|_| Reply::Text(200, "x".repeat(100_000))).await;
    let client = server.client();
    let err = client
        .raw(
            Request {
                answer_bytes_max: 99_999,
                ..Request::get("/")
            },
            SOON,
        )
        .await
        .unwrap_err();
    assert!(
        matches!(
            err,
            KubeError::TooLarge {
                bytes_max: 99_999,
                ..
            }
        ),
        "{err:?}"
    );
    assert_eq!(
        client
            .raw(
                Request {
                    answer_bytes_max: 100_000,
                    ..Request::get("/")
                },
                SOON
            )
            .await
            .unwrap()
            .body
            .len(),
        100_000
    );

    for path in ["version", "", "/a b", "/\u{1b}"] {
        let err = client.get(path, SOON).await.unwrap_err();
        assert!(
            matches!(err, KubeError::Request { .. }) && err.definitely_not_applied(),
            "{path:?}: {err:?}"
        );
    }
}
