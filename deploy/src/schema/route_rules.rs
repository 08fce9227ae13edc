//! The mappings for the rules of a route, and for its TLS to the tasks.

use super::{Shape, keys, used};

keys!(
    TASK_TLS = TaskTlsKeys {
        server_name: used(Shape::Text),
        ca: used(Shape::Text),
        insecure_skip_verify: used(Shape::Bool),
    }
);

keys!(
    HEADERS = HeadersKeys {
        request: used(Shape::Pairs(false)),
        response: used(Shape::Pairs(false)),
    }
);

keys!(
    HSTS = HstsKeys {
        max_age: used(Shape::Duration),
        include_subdomains: used(Shape::Bool),
        preload: used(Shape::Bool),
    }
);

keys!(
    CORS = CorsKeys {
        origins: used(Shape::TextOrTexts),
        methods: used(Shape::TextOrTexts),
        headers: used(Shape::TextOrTexts),
        expose: used(Shape::TextOrTexts),
        credentials: used(Shape::Bool),
        max_age: used(Shape::Duration),
    }
);

keys!(
    ERROR_PAGE = ErrorPageKeys {
        status: used(Shape::StatusList),
        html: used(Shape::Text),
        file: used(Shape::Text),
        url: used(Shape::Text),
    }
);

keys!(
    MAINTENANCE = MaintenanceKeys {
        html: used(Shape::Text),
        file: used(Shape::Text),
        except: used(Shape::OneOrList(&Shape::Subnet)),
    }
);

keys!(
    RATE_LIMIT = RateLimitKeys {
        average: used(Shape::Int(1, 1_000_000)),
        period: used(Shape::Duration),
        burst: used(Shape::Int(1, 1_000_000)),
    }
);
