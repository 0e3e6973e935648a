//! What a statement may do: select, read topics, and call functions that are known to touch nothing else.

use rusqlite::hooks::AuthAction;
use rusqlite::{Connection, ffi};

pub const FUNCTIONS: [&str; 7] = [
    "abs char coalesce concat concat_ws format glob hex if ifnull iif instr length like lower ltrim max min nullif \
     octet_length printf quote random regexp replace round rtrim sign substr substring trim typeof unhex unicode upper",
    "avg count group_concat median percentile percentile_cont percentile_disc string_agg sum total",
    "cume_dist dense_rank first_value lag last_value lead nth_value ntile percent_rank rank row_number",
    "current_date current_time current_timestamp date datetime julianday strftime time timediff unixepoch",
    "acos acosh asin asinh atan atan2 atanh ceil ceiling cos cosh degrees exp floor ln log log10 log2 mod pi pow power \
     radians sin sinh sqrt tan tanh trunc",
    "-> ->> json json_array json_array_length json_extract json_group_array json_group_object json_insert json_object \
     json_patch json_pretty json_quote json_remove json_replace json_set json_type json_valid",
    "vltava_base64 vltava_bucket vltava_bytes vltava_decimal vltava_decimal_key vltava_float vltava_header \
     vltava_magnitude vltava_minify vltava_number vltava_original vltava_path_number vltava_rounded_bucket vltava_same \
     vltava_time vltava_time_text vltava_whole",
];

pub const ONLY_SELECT: &str = "only `select` is allowed";

/// Why it is refused, if it is.
pub fn refusal(action: &AuthAction<'_>) -> Option<String> {
    match action {
        AuthAction::Read { table_name, .. } if table_name.to_ascii_lowercase().starts_with("pragma_") => {
            Some(ONLY_SELECT.to_owned())
        }
        AuthAction::Select | AuthAction::Read { .. } | AuthAction::Recursive => None,
        AuthAction::Function { function_name } => {
            let is_known = FUNCTIONS
                .iter()
                .flat_map(|names| names.split(' '))
                .any(|name| name.eq_ignore_ascii_case(function_name));
            (!is_known).then(|| format!("the function {function_name} is not allowed"))
        }
        _ => Some(ONLY_SELECT.to_owned()),
    }
}

/// Turns off extension loading and drops the bundled virtual tables, such as `dbstat`, which would hide topics of the
/// same name. SQLite registers `json_each` and `json_tree` on first use, so they remain available.
pub fn remove_extensions(connection: &Connection) -> rusqlite::Result<()> {
    // SAFETY: the handle is open for the duration of both calls, and a null list means that no module is kept.
    let codes = unsafe {
        let handle = connection.handle();
        [
            ffi::sqlite3_enable_load_extension(handle, 0),
            ffi::sqlite3_drop_modules(handle, std::ptr::null_mut()),
        ]
    };
    match codes.into_iter().find(|code| *code != ffi::SQLITE_OK) {
        Some(code) => Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)),
        None => Ok(()),
    }
}
