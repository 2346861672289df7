// Cron intervals in words. What has no simple words is shown as it is.

const DAYS = ["Sundays", "Mondays", "Tuesdays", "Wednesdays", "Thursdays", "Fridays", "Saturdays", "Sundays"];
/** @type {Record<string, string>} */
const MACROS = {
  "@hourly": "0 * * * *",
  "@daily": "0 0 * * *",
  "@midnight": "0 0 * * *",
  "@weekly": "0 0 * * 0",
  "@monthly": "0 0 1 * *",
};
const NUMBER = /^\d{1,2}$/;

/** @param {{interval: string}} schedule */
export function describeSchedule({ interval }) {
  const fields = (MACROS[interval] ?? interval).trim().split(/\s+/);
  if (interval.startsWith("after ")) return `After ${interval.slice(6)}`;
  if (interval.startsWith("@every ")) return `Every ${interval.slice(7)}`;
  if (fields.length !== 5) return interval;
  const [minute, hour, date, month, day] = fields;
  const step = minute.match(/^\*\/(\d+)$/)?.[1];
  if (hour === "*" && date === "*" && month === "*" && day === "*") {
    if (minute === "*") return "Every minute";
    if (step) return `Every ${step} minutes`;
    return NUMBER.test(minute) ? `Every hour at :${minute.padStart(2, "0")}` : interval;
  }
  if (!NUMBER.test(minute) || !NUMBER.test(hour) || month !== "*") return interval;
  const at = `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
  if (date === "*" && day === "*") return `Every day at ${at}`;
  if (date === "*" && /^[0-7]$/.test(day)) return `${DAYS[Number(day)]} at ${at}`;
  if (date === "*" && day === "1-5") return `Weekdays at ${at}`;
  if (day === "*" && NUMBER.test(date)) return `Day ${date} of the month at ${at}`;
  return interval;
}
