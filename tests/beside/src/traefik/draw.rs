//! Draws a website from the labels that published files use.

use super::website::SiteMiddleware::{self, *};
use super::website::{EntryPoints, SiteBackend, SiteBalancer, SiteHosts, SiteRouter, SiteSchemes, Website};
use crate::dice::Dice;

/// The path of the router with a tight limit. Other requests stay away from it.
pub(super) const LIMITED_PATH: &str = "/app/limited/";

/// Middlewares that fit any router, with their chances in percent.
const ANYWHERE: [(SiteMiddleware, usize); 10] = [
    (SecurityHeaders, 20),
    (CustomHeaders, 12),
    (ProtoHeader, 8),
    (Cors, 12),
    (Buffering, 10),
    (Compress, 20),
    (RateLimit, 8),
    (Retry, 5),
    (Errors, 8),
    (AllowVisitor, 8),
];

impl Website {
    /// Draws the website of a seed.
    pub fn draw(seed: u64) -> Self {
        use {EntryPoints::*, SiteBalancer::*, SiteSchemes::*};
        let dice = &mut Dice(seed);
        let entry_points = dice.pick(&[Bare, Bare, Redirecting, RedirectingWithTls]);
        let schemes = dice.pick(match entry_points {
            Bare => &[
                Unnamed,
                Http,
                Https,
                HttpsWithRedirect,
                HttpsWithRedirect,
                HttpsAndHttp,
            ][..],
            Redirecting => &[Https, Https, HttpsWithRedirect],
            RedirectingWithTls => &[Https, Https, Unnamed],
        });
        let mut site = Self {
            name: format!("s{seed}"),
            entry_points,
            schemes,
            hosts: weighted(
                dice,
                &[
                    (SiteHosts::One, 7),
                    (SiteHosts::WithWww, 2),
                    (SiteHosts::WithSubdomains, 1),
                ],
            ),
            backend: weighted(
                dice,
                &[
                    (SiteBackend::Http, 5),
                    (SiteBackend::H2c, 2),
                    (SiteBackend::Https, 2),
                    (SiteBackend::HttpsWithoutHttp2, 1),
                ],
            ),
            balancer: weighted(
                dice,
                &[
                    (Plain, 12),
                    (Sticky, 3),
                    (StickyWithSettings, 2),
                    (WithoutHostHeader, 1),
                    (WithHealthCheck, 2),
                ],
            ),
            has_chains: dice.percent(15),
            browser_has_http2: dice.percent(70),
            routers: Vec::new(),
        };
        site.routers.push(outer_router(dice, &site));
        if dice.percent(50) {
            site.routers.push(inner_router(dice, &site.routers[0]));
            if dice.percent(3) {
                site.routers
                    .iter_mut()
                    .for_each(|router| router.priority = Some(10));
            }
        }
        site
    }
}

fn weighted<T: Copy>(dice: &mut Dice, choices: &[(T, usize)]) -> T {
    let all = choices
        .iter()
        .flat_map(|(choice, weight)| std::iter::repeat_n(*choice, *weight));
    dice.pick(&Vec::from_iter(all))
}

fn protection(dice: &mut Dice) -> SiteMiddleware {
    let choices = [
        (Basic, 12),
        (BasicWithoutHeader, 6),
        (BasicWithUserHeader, 1),
        (Forward, 16),
        (AllowOthers, 4),
    ];
    weighted(dice, &choices)
}

/// Most files list protections first, and changes of the path last. Some have any order.
fn shuffle_some(dice: &mut Dice, middlewares: &mut [SiteMiddleware]) {
    if dice.percent(30) {
        for index in 1..middlewares.len() {
            middlewares.swap(index, dice.below(index + 1));
        }
    }
}

fn outer_router(dice: &mut Dice, site: &Website) -> SiteRouter {
    let paths = weighted(
        dice,
        &[
            (&[][..], 8),
            (&["/"], 2),
            (&["/app"], 6),
            (&["/app/"], 2),
            (&["/app", "/static"], 2),
        ],
    );
    let mut middlewares = Vec::from_iter(dice.percent(35).then(|| protection(dice)));
    for (middleware, chance) in ANYWHERE {
        let is_second_list = middleware == AllowVisitor && middlewares.contains(&AllowOthers);
        // With `retry` and tasks that speak HTTP/2, Traefik now and then loses an answer.
        let is_unsteady = middleware == Retry && site.backend.has_http2();
        middlewares.extend((dice.percent(chance) && !is_second_list && !is_unsteady).then_some(middleware));
    }
    if site.hosts == SiteHosts::WithWww && site.has_https() && dice.percent(60) {
        middlewares.push(RedirectWww);
    }
    let is_below_app = paths.iter().any(|path| path.starts_with("/app"));
    let changes: &[(&[SiteMiddleware], usize)] = if is_below_app {
        &[
            (&[], 6),
            (&[Strip], 7),
            (&[AddSlash, Strip], 3),
            (&[Strip, AddPrefix], 1),
            (&[ReplacePrefix], 2),
            (&[AddSlash], 1),
        ]
    } else {
        &[
            (&[], 30),
            (&[AddPrefix], 4),
            (&[RedirectDav], 4),
            (&[AddSlash], 1),
            (&[Strip], 1),
        ]
    };
    middlewares.extend(weighted(dice, changes));
    shuffle_some(dice, &mut middlewares);
    SiteRouter {
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        is_exact: false,
        priority: dice.percent(10).then_some(1),
        is_for_api: false,
        middlewares,
    }
}

fn inner_router(dice: &mut Dice, outer: &SiteRouter) -> SiteRouter {
    let path = weighted(
        dice,
        &[
            ("/app/admin/", 5),
            ("/app/admin", 2),
            ("/app/login.php", 4),
            ("/app/api", 6),
            (LIMITED_PATH, 2),
        ],
    );
    let is_for_api = path == "/app/api";
    let mut middlewares = match path {
        LIMITED_PATH => vec![TightRateLimit],
        // The rest is an open path of a protected website, or a second service without a login.
        _ => Vec::from_iter(
            dice.percent(if is_for_api { 30 } else { 85 })
                .then(|| protection(dice)),
        ),
    };
    if dice.percent(50) {
        let shared = outer
            .middlewares
            .iter()
            .filter(|one| !one.protects() && **one != RateLimit);
        middlewares.extend(shared);
    }
    shuffle_some(dice, &mut middlewares);
    // Authors add a priority where the rule of the inner router is not the longer one.
    let needs_priority = outer.paths.len() > 1 && dice.percent(90);
    SiteRouter {
        paths: vec![path.to_owned()],
        is_exact: path.ends_with(".php"),
        priority: (needs_priority || dice.percent(15)).then_some(1_000),
        is_for_api,
        middlewares,
    }
}
