//! The reasons why a text is no time or duration.

/// Why a text is no time or duration. A message never repeats the text, which the caller shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TimeError {
    #[error("a time or duration has at most {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    #[error(
        "write a time as 2026-03-01T12:00:00Z or 2026-03-01 (UTC), or as a duration such as 90s, \
         15m, 2h or 7d"
    )]
    NoTime,
    #[error("write a duration as 90s, 15m, 2h, 7d or 1h30m")]
    NoDuration,
    #[error("a number has no unit; add ms, s, m, h, d or w")]
    NoUnit,
    #[error("a unit is unknown; write ms, s, m, h, d, w, months or years")]
    UnknownUnit,
    #[error("M could mean minutes or months; write m or months")]
    MinutesOrMonths,
    #[error(
        "a number has a space inside, so a unit may be missing; remove the space, or add a unit"
    )]
    SpaceInNumber,
    #[error("a comma could mark a fraction or thousands; write 1.5h or 1500s")]
    CommaInNumber,
    #[error("a duration with a colon could mean hours or minutes; write 1h30m or 1m30s")]
    ColonInDuration,
    #[error("durations of ISO 8601 are not supported; write 15m for PT15M, and 30d for P30D")]
    IsoDuration,
    #[error("a duration cannot be negative")]
    Negative,
    #[error("the duration is too long")]
    Overflow,
    #[error("the duration is no whole number of {unit}")]
    NotWhole { unit: &'static str },
    #[error("a duration counts forward from now here; for an earlier time, write the date")]
    CountsForward,
    #[error("a duration counts back from now here; for a later time, write the date")]
    CountsBack,
    #[error(
        "the time has no zone, so it could be UTC or local time; add Z, or an offset such as +01:00"
    )]
    NoZone,
    #[error("the name of a zone can have several offsets; write Z, or an offset such as +01:00")]
    ZoneName,
    #[error("the offset is invalid; write Z, or an offset such as +01:00")]
    Offset,
    #[error(
        "the order of day and month differs between countries; write YEAR-MONTH-DAY, such as 2026-03-01"
    )]
    DateOrder,
    #[error("write a date as YEAR-MONTH-DAY with 4, 2 and 2 digits, such as 2026-03-01")]
    NoDate,
    #[error("the calendar has no such day")]
    NoSuchDay,
    #[error("write the time of day as 00:00:00 to 23:59:59")]
    TimeOfDay,
    #[error("write hours and minutes of the 24-hour clock, without a zone, such as 08:00 or 17:30")]
    NoMinuteOfDay,
    #[error("a time of day needs its date, such as 2026-03-01T12:00:00Z")]
    TimeWithoutDate,
    #[error(
        "the number could be a duration or a time; add a unit such as s or d, or give Unix time in \
         seconds (10 digits) or milliseconds (13 digits)"
    )]
    BareNumber,
    #[error("the time is before 1970")]
    Before1970,
}
