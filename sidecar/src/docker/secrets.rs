//! Judges whether a variable may hold a secret, by its name and by its value. Pure.
//!
//! Metadata is public, and applications keep their own settings in variables such as
//! `SERVICE_DB_DSN`. No such judge is complete, so `--meta-from labels` does without it.

/// A name with one of these is that of a secret. That holds also inside a value.
const SECRET_WORDS: [&str; 12] = [
    "auth",
    "connection_string",
    "credential",
    "dsn",
    "key",
    "pass",
    "private",
    "pwd",
    "secret",
    "signature",
    "token",
    "webhook",
];
/// A variable with one of these in its name is expected to look random.
const BUILD_WORDS: [&str; 6] = ["build", "commit", "digest", "revision", "sha", "version"];
/// From this length on, a word of letters and digits is taken for a generated key.
const RANDOM_LENGTH: usize = 16;

pub(super) fn seems_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let names_build = BUILD_WORDS
        .iter()
        .any(|word| name.split('_').any(|it| it == *word));

    is_name_of_secret(&name)
        || has_login(value)
        || has_secret_setting(value)
        || value.contains("-----BEGIN")
        || (looks_random(value) && !names_build)
}

fn is_name_of_secret(name: &str) -> bool {
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// `user:secret@host`, Oracle's `user/secret@host`, or `scheme://token@host`. An e-mail address is
/// none, and neither is an image with its digest.
fn has_login(value: &str) -> bool {
    value
        .rsplit_once('@')
        .is_some_and(|(login, host)| login.contains([':', '/']) && !host.starts_with("sha256:"))
}

/// `Password=secret` in a connection string or a query, or the same in JSON or a header.
fn has_secret_setting(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let mut names = value.split_inclusive(['=', ':']).filter_map(|part| {
        let before = part
            .strip_suffix(['=', ':'])?
            .trim_end_matches([' ', '"', '\'']);
        // A host such as `auth:8080` is no setting.
        let is_setting = part.ends_with('=') || part.ends_with("\":");
        let name = before.rsplit([';', '&', '?', ',', ' ', '"', '/']).next();
        name.filter(|_| is_setting)
    });

    names.any(|name| is_name_of_secret(name) || ["pw", "sig"].contains(&name))
        || value.contains("bearer ")
}

/// A generated key: in hex, in base64, as a UUID, or a part of a URL that is one.
fn looks_random(value: &str) -> bool {
    let is_uuid = |word: &str| {
        let is_part = |it: char| it.is_ascii_hexdigit() || it == '-';
        word.len() == 36 && word.chars().all(is_part)
    };
    let is_base64 = |it: char| it.is_ascii_alphanumeric() || "+/-_".contains(it);

    let mut words = value.split(|it: char| !it.is_ascii_alphanumeric());
    words.any(is_random_word)
        || value
            .split(|it: char| !it.is_ascii_alphanumeric() && it != '-')
            .any(is_uuid)
        || value.split(|it| !is_base64(it)).any(has_random_case)
}

fn is_random_word(word: &str) -> bool {
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    word.len() >= RANDOM_LENGTH && (2..word.len()).contains(&digits)
}

/// In camel case about every sixth letter is a capital, and in base64 almost every second.
fn has_random_case(text: &str) -> bool {
    let capitals = text.bytes().filter(u8::is_ascii_uppercase).count();
    let small = text.bytes().filter(u8::is_ascii_lowercase).count();
    text.len() >= RANDOM_LENGTH && capitals * 4 >= text.len() && small * 8 >= text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(rng: &mut fastrand::Rng, alphabet: &str, length: usize) -> String {
        let letters = std::iter::repeat_with(|| rng.choice(alphabet.as_bytes()));
        letters
            .take(length)
            .map(|it| char::from(*it.unwrap()))
            .collect()
    }

    #[test]
    fn a_password_of_any_form_is_found_in_the_usual_connection_strings() {
        let mut rng = fastrand::Rng::with_seed(1);
        for form in [
            "app:PW@tcp(db:3306)/app",
            "postgres://app:PW@db/app",
            "redis://:PW@cache",
            "https://PW@errors.example.com/1",
            "app/PW@//db:1521/orcl",
            "Endpoint=sb://bus/;SharedAccessKeyName=a;SharedAccessKey=PW",
            "Server=db;User Id=sa;Pwd = PW",
            "host=db user=app password=PW",
            "jdbc:mysql://db/app?user=app&password=PW",
            "cache:6379,password=PW,ssl=true",
            "https://store.example.com/a?sv=1&sig=PW",
            r#"{"user": "app", "apiKey": "PW"}"#,
            "Authorization: Bearer PW",
        ] {
            for length in 1..30 {
                let value =
                    form.replace("PW", &random(&mut rng, "abcXYZ019!#$%&*+/:;=?@_ ", length));
                assert!(seems_secret("SERVICE_DB", &value), "{value}");
            }
        }
    }

    #[test]
    fn nearly_all_generated_keys_are_found() {
        const LETTERS: &str = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
        let mut rng = fastrand::Rng::with_seed(1);
        for (alphabet, length) in [
            ("0123456789abcdef", 32),
            (LETTERS, 24),
            (&format!("{LETTERS}+/"), 43),
            (&format!("{LETTERS}-_"), 43),
        ] {
            let keys = std::iter::repeat_with(|| random(&mut rng, alphabet, length)).take(1000);
            let missed = keys
                .filter(|key| !seems_secret("SERVICE_MAIL", key))
                .count();
            assert!(
                missed <= 10,
                "{missed} of 1000 keys of {length} from {alphabet}"
            );
        }
        assert!(seems_secret(
            "SERVICE_MAIL",
            "f81d4fae-7dec-11d0-a765-00a0c91e6bf6"
        ));
    }

    #[test]
    fn ordinary_metadata_stays() {
        for (name, value) in [
            ("SERVICE_REGION", "eu-central-1a"),
            ("SERVICE_OWNER", "shop-team@example.com"),
            ("SERVICE_LOGIN_URL", "http://auth:8080/login?lang=en"),
            ("SERVICE_DESCRIPTION", "The Shop's front end, in Go"),
            ("SERVICE_CLASS", "OrderFulfilmentController"),
            ("SERVICE_VERSION", "2.1.0-rc1+20260101120000"),
            (
                "SERVICE_GIT_SHA",
                "da39a3ee5e6b4b0d3255bfef95601890afd80709",
            ),
        ] {
            assert!(!seems_secret(name, value), "{name}={value}");
        }
    }
}
