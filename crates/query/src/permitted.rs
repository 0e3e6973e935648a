//! What a statement may do: select, read topics, and call functions that are known to touch nothing else.

use rusqlite::hooks::AuthAction;

const FUNCTIONS: [&str; 6] = [
    "abs char coalesce concat concat_ws format glob hex if ifnull iif instr length like lower ltrim max min nullif \
     octet_length printf quote random replace round rtrim sign substr substring trim typeof unhex unicode upper",
    "avg count group_concat median percentile percentile_cont percentile_disc string_agg sum total",
    "cume_dist dense_rank first_value lag last_value lead nth_value ntile percent_rank rank row_number",
    "current_date current_time current_timestamp date datetime julianday strftime time timediff unixepoch",
    "acos asin atan atan2 ceil ceiling cos degrees exp floor ln log log10 log2 mod pi pow power radians sin sqrt tan trunc",
    "-> ->> json json_array json_array_length json_extract json_group_array json_group_object json_insert json_object \
     json_patch json_pretty json_quote json_remove json_replace json_set json_type json_valid",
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
