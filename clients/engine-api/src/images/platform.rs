//! The platform in a request, such as `linux/arm64`.

use serde::Deserialize;
use serde_json::Value;

use crate::error::ApiError;
use client::spec::decode;

/// Docker's JSON form of a platform. Newer endpoints use it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "lowercase")]
struct PlatformJson {
    os: String,
    architecture: String,
    variant: String,
}

/// Converts a platform to `OS/ARCHITECTURE[/VARIANT]`. Depending on the endpoint, clients send this form or JSON. An empty text stays
/// empty.
pub(super) fn parse(text: &str) -> Result<String, ApiError> {
    if !text.trim_start().starts_with('{') {
        return Ok(text.to_owned());
    }
    let json: Value = serde_json::from_str(text).map_err(|_| {
        ApiError::bad_request(format!("failed to parse platform: {text:.200} is not valid JSON"))
    })?;
    let platform: PlatformJson = decode(&json)?;
    if platform.os.is_empty() || platform.architecture.is_empty() {
        return Err(ApiError::bad_request(
            "both OS and Architecture must be provided in the platform",
        ));
    }
    let mut name = format!("{}/{}", platform.os, platform.architecture);
    if !platform.variant.is_empty() {
        name = format!("{name}/{}", platform.variant);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_platform_are_read() {
        for (text, wanted) in [
            ("", Some("")),
            ("linux/arm/v7", Some("linux/arm/v7")),
            (r#"{"os":"linux","architecture":"arm64"}"#, Some("linux/arm64")),
            (
                r#"{"Architecture":"arm","OS":"linux","variant":"v7","os.features":null}"#,
                Some("linux/arm/v7"),
            ),
            (r#"{"os":"linux"}"#, None),
            (r#"{"os":7,"architecture":"arm64"}"#, None),
            ("{", None),
        ] {
            assert_eq!(parse(text).ok().as_deref(), wanted, "{text}");
        }
    }
}
