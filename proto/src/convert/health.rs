//! Converts health checks, readiness checks and hooks.

use model::spec as m;

use super::table::{Field, read};
use super::{WireError, small};
use crate::types as w;
use crate::types::healthcheck::Net;

checked_specs! {
    h: m::Healthcheck, w::Healthcheck;
}

specs! {
    h: m::Hook, w::Hook;
}

impl Field<Net> for m::NetProbe {
    type Error = WireError;
    fn to_wire(&self) -> Net {
        match self {
            Self::Http {
                port,
                path,
                status,
                headers,
                https,
            } => Net::Http(w::HttpProbe {
                port: (*port).into(),
                path: path.clone(),
                status_first: (*status.start()).into(),
                status_last: (*status.end()).into(),
                headers: headers.to_wire(),
                https: *https,
            }),
            Self::Tcp { port } => Net::Tcp((*port).into()),
            Self::Grpc { port, service } => Net::Grpc(w::GrpcProbe {
                port: (*port).into(),
                service: service.clone(),
            }),
        }
    }
    fn from_wire(net: Net, _: &'static str) -> Result<Self, WireError> {
        Ok(match net {
            Net::Http(http) => Self::Http {
                port: small(http.port, "healthcheck.http.port")?,
                path: http.path,
                headers: read(http.headers),
                https: http.https,
                status: small(http.status_first, "healthcheck.http.status_first")?
                    ..=small(http.status_last, "healthcheck.http.status_last")?,
            },
            Net::Tcp(port) => Self::Tcp {
                port: small(port, "healthcheck.tcp")?,
            },
            Net::Grpc(grpc) => Self::Grpc {
                port: small(grpc.port, "healthcheck.grpc.port")?,
                service: grpc.service,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn hooks_survive_the_conversion() {
        let hook = |word: &str| m::Hook {
            command: vec![word.into(), "x".into()],
            user: "1000".into(),
            dir: "/w".into(),
            env: vec!["A=b".into()],
        };
        let spec = m::ContainerSpec {
            pre_start: vec![hook("first"), hook("second")],
            post_start: vec![hook("after")],
            pre_stop: vec![hook("before")],
            ..m::ContainerSpec::default()
        };
        assert_eq!(
            m::ContainerSpec::try_from(w::ContainerSpec::from(&spec)),
            Ok(spec)
        );
    }

    #[test]
    fn checks_survive_the_conversion() {
        let http = m::NetProbe::Http {
            port: 8080,
            path: "/ready?deep=1".into(),
            status: 200..=204,
            headers: vec![("Host".into(), "a".into())],
            https: true,
        };
        let grpc = m::NetProbe::Grpc {
            port: 9,
            service: "a".into(),
        };
        for net in [
            None,
            Some(http),
            Some(grpc),
            Some(m::NetProbe::Tcp { port: 5432 }),
        ] {
            let check = m::Healthcheck {
                test: vec!["CMD".into(), "x".into()],
                net,
                interval: Duration::from_millis(1),
                timeout: Duration::from_millis(2),
                retries: 3,
                start_period: Duration::from_millis(4),
                start_interval: Duration::from_millis(5),
                delay: Duration::from_millis(6),
                assume_healthy: true,
                successes: 7,
            };
            assert_eq!(m::Healthcheck::try_from(w::Healthcheck::from(&check)), Ok(check));
        }
        let large = w::Healthcheck {
            net: Some(w::healthcheck::Net::Tcp(65_536)),
            ..w::Healthcheck::default()
        };
        assert!(m::Healthcheck::try_from(large).is_err());
    }
}
