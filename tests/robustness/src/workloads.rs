//! The applications in the cluster: their files, their services, and the commands that deploy them.

/// The image of all services. Its registry is on the loopback of each host, where nothing listens.
pub(crate) const IMAGE: &str = "127.0.0.1:5000/app";
/// The volume of [`Workload::Ledger`].
pub(crate) const VOLUME: &str = "shop_ledger";
/// The server of [`Workload::Follow`], and the subject of violations about its commits.
pub(crate) const BLOG: &str = "blog_web";
/// The service of [`Workload::Pod`].
pub(crate) const POD: &str = "pod_app";
/// The database of [`Workload::Chart`], and its port.
pub(crate) const WIKI: &str = "wiki_db";
pub(crate) const WIKI_PORT: u16 = 8012;
/// A value that only installs give, so each upgrade must keep it.
pub(crate) const WIKI_TITLE: &str = " --set title=kept";
/// The address of the git server, on the machine of the clients.
pub(crate) const GIT_SERVER: &str = "10.99.0.200:8418";
/// Makes the rest of a command line use the token of the stack `shop`.
pub(crate) const WITH_TOKEN: &str = "RSWARM_SOCKET=https://10.99.0.1:2378 RSWARM_TOKEN=$(cat $LAN/token)";

/// The files that each host has in its own `$SRV`.
pub(crate) const FILES: &[(&str, &str)] = &[
    ("image/Dockerfile", include_str!("../files/Dockerfile")),
    ("site.yml", include_str!("../files/site.yml")),
    ("key", "first"),
    ("bank.yml", include_str!("../files/bank.yml")),
    ("bank-copies.yml", include_str!("../files/bank-copies.yml")),
    ("bank.conf", ""),
    ("restic.env", "RESTIC_PASSWORD=a-long-text\n"),
    ("shop.yml", include_str!("../files/shop.yml")),
    ("pod.yml", include_str!("../files/pod.yml")),
    ("wiki/Chart.yaml", include_str!("../files/wiki/Chart.yaml")),
    (
        "wiki/templates/db.yaml",
        include_str!("../files/wiki/templates/db.yaml"),
    ),
    ("notes/compose.yaml", include_str!("../files/notes/compose.yaml")),
    ("notes/migrations/schema", "0"),
    ("notes/photos/cat", ""),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Workload {
    /// The stack `site`: two services behind routes.
    Web,
    /// The stack `bank`: a database on a volume with standbys and backups.
    Ledger,
    /// The Compose project `notes`: a folder of its own, a volume and a migration.
    Project,
    /// The stack `shop`, which a token deploys.
    Tenant,
    /// The stack `blog`, which follows a repository.
    Follow,
    /// The stack `pod`: tasks with an init container, an early one and a sidecar.
    Pod,
    /// The release `wiki` of a chart: a database with a claim and a generated password.
    Chart,
}

impl Workload {
    pub(crate) const ALL: [Self; 7] = [
        Self::Web,
        Self::Ledger,
        Self::Project,
        Self::Tenant,
        Self::Follow,
        Self::Pod,
        Self::Chart,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Ledger => "ledger",
            Self::Project => "project",
            Self::Tenant => "tenant",
            Self::Follow => "follow",
            Self::Pod => "pod",
            Self::Chart => "chart",
        }
    }

    pub(crate) fn stack(self) -> &'static str {
        match self {
            Self::Web => "site",
            Self::Ledger => "bank",
            Self::Project => "notes",
            Self::Tenant => "shop",
            Self::Follow => "blog",
            Self::Pod => "pod",
            Self::Chart => "wiki",
        }
    }

    /// The command that deploys this version from the files. A followed stack gets the version of its newest commit.
    pub(crate) fn deploy(self, version: &str) -> String {
        match self {
            Self::Web => format!("VERSION={version} rswarm stack deploy -c site.yml site"),
            Self::Ledger => {
                format!("VERSION={version} rswarm stack deploy -c bank.yml -c bank-copies.yml bank")
            }
            Self::Project => format!("cd notes && VERSION={version} rswarm up"),
            Self::Tenant => format!("VERSION={version} {WITH_TOKEN} rswarm stack deploy -c shop.yml shop"),
            Self::Pod => format!("VERSION={version} rswarm stack deploy -c pod.yml pod"),
            Self::Chart => {
                format!("rswarm up -d --wait -p wiki -f wiki --reuse-values --set version={version}")
            }
            Self::Follow => format!(
                "rswarm stack follow --interval 1s -e RUNS=$LAN/runs http://{GIT_SERVER}/blog.git#main:deploy blog"
            ),
        }
    }

    /// The commands before the first deploy.
    pub(crate) fn preparation(self) -> &'static [&'static str] {
        match self {
            // The copies come with the second revision, as they often do.
            Self::Ledger => &["VERSION=0 rswarm stack deploy -c bank.yml bank"],
            Self::Tenant => &[
                "rswarm swarm update --api-host 10.99.0.1",
                "rswarm policy allow shop --port 8004 --image 127.0.0.1:5000/app",
                "rswarm token create ci --grant deploy:shop >$LAN/token",
            ],
            Self::Chart => &["rswarm up -d --wait -p wiki -f wiki --set version=0 --set title=kept"],
            Self::Web | Self::Project | Self::Follow | Self::Pod => &[],
        }
    }

    pub(crate) fn services(self) -> impl Iterator<Item = &'static Service> {
        SERVICES.iter().filter(move |service| service.workload == self)
    }
}

/// What a service keeps, and so whether another host can take it over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keeps {
    /// Another host replaces a lost task.
    Nothing,
    /// It has no data, but its policy or its folders tie it to some hosts.
    Place,
    /// It has rows on one host, and waits for that host.
    Rows,
    /// It has rows and standbys. Its task stops when it loses the managers.
    FencedRows,
}

/// A service that answers requests, as its file describes it.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) workload: Workload,
    pub(crate) replicas: u8,
    /// The published port.
    pub(crate) port: u16,
    pub(crate) route: Option<&'static str>,
    pub(crate) keeps: Keeps,
    /// Whether the variable `VERSION` of a deploy reaches it.
    pub(crate) has_version: bool,
}

impl Service {
    pub(crate) fn has_rows(&self) -> bool {
        matches!(self.keeps, Keeps::Rows | Keeps::FencedRows)
    }
}

#[rustfmt::skip]
const SERVICES: &[Service] = &[
    Service { name: "site_web",    workload: Workload::Web,     replicas: 3, port: 8001, route: Some("web.test"),  keeps: Keeps::Nothing,    has_version: true },
    Service { name: "site_feed",   workload: Workload::Web,     replicas: 1, port: 8002, route: Some("feed.test"), keeps: Keeps::Nothing,    has_version: true },
    Service { name: "bank_db",     workload: Workload::Ledger,  replicas: 1, port: 8003, route: None,              keeps: Keeps::FencedRows, has_version: true },
    Service { name: "shop_web",    workload: Workload::Tenant,  replicas: 1, port: 8004, route: None,              keeps: Keeps::Place,      has_version: true },
    Service { name: "notes_db",    workload: Workload::Project, replicas: 1, port: 8005, route: None,              keeps: Keeps::Rows,       has_version: false },
    Service { name: "notes_store", workload: Workload::Project, replicas: 1, port: 8006, route: None,              keeps: Keeps::Rows,       has_version: false },
    Service { name: "notes_app",   workload: Workload::Project, replicas: 1, port: 8007, route: None,              keeps: Keeps::Place,      has_version: true },
    Service { name: "notes_front", workload: Workload::Project, replicas: 2, port: 8008, route: None,              keeps: Keeps::Nothing,    has_version: false },
    Service { name: BLOG,          workload: Workload::Follow,  replicas: 2, port: 8010, route: None,              keeps: Keeps::Nothing,    has_version: true },
    Service { name: POD,           workload: Workload::Pod,     replicas: 2, port: 8011, route: None,              keeps: Keeps::Nothing,    has_version: true },
    Service { name: WIKI,          workload: Workload::Chart,   replicas: 1, port: WIKI_PORT, route: None,         keeps: Keeps::Rows,       has_version: true },
];
