// Draws the activity chart from its table, which stays on the page as the accessible alternative.
"use strict";

document.addEventListener("DOMContentLoaded", () => {
  const getColour = (name) => {
    const probe = document.createElement("span");
    probe.style.color = `var(--${name})`;
    document.body.append(probe);
    const resolved = getComputedStyle(probe).color;
    probe.remove();
    return resolved;
  };
  const readCounts = (row) => [...row.querySelectorAll("td[data-n]")].map((cell) => Number(cell.dataset.n));
  const formatCount = (value) => (value ?? 0).toLocaleString("en");
  const WIDTHS = { hour: 3600, day: 86400, week: 604800, "four weeks": 2419200, year: 31449600 };

  // Hourly ticks show the date only when it changes.
  const label = (tick, previous, width) => {
    const text = new Date(tick * 1000).toISOString();
    const day = text.slice(0, 10);
    if (width >= 86400) return day;
    const same = previous !== undefined && new Date(previous * 1000).toISOString().slice(0, 10) === day;
    return same ? text.slice(11, 16) : `${text.slice(11, 16)}\n${day}`;
  };

  const read = (table) => {
    const rows = [...table.tBodies[0].rows].reverse();
    const times = rows.map((row) => Date.parse(row.querySelector("time").dateTime) / 1000);
    const counts = rows.map(readCounts);
    // Pad a short series so that its bars stay narrow. Pad on the left, because the right side is the future.
    const width = WIDTHS[table.dataset.width] ?? 86400;
    while (times.length < 12) {
      times.unshift(times[0] - width);
      counts.unshift([0, 0, 0, 0]);
    }
    return { times, counts };
  };

  const draw = (container) => {
    const table = document.getElementById(container.dataset.chart);
    if (table === null || typeof uPlot === "undefined") return null;
    const { times, counts } = read(table);
    const width = times[1] - times[0];
    const applied = counts.map(([a]) => a);
    const failed = counts.map(([, , f]) => f);
    const unknown = counts.map(([, , , u]) => u);
    // Stack the bars by drawing the cumulative series from tallest to shortest.
    const withFailed = applied.map((value, index) => value + failed[index]);
    const totals = withFailed.map((value, index) => value + unknown[index]);
    const bars = uPlot.paths.bars({ size: [0.7, 40], align: 0 });
    const series = (label, name, values) => ({
      label,
      fill: getColour(name),
      stroke: getColour(name),
      width: 0,
      points: { show: false },
      paths: bars,
      // Show the total when the cursor is outside the chart.
      value: (plot, rawValue, number, index) => formatCount(index === null ? values.reduce((sum, value) => sum + value, 0) : values[index]),
    });
    const formatTime = (seconds) => new Date(seconds * 1000).toISOString().slice(0, 16).replace("T", " ");
    const begin = times[counts.findIndex((row) => row.some((count) => count > 0))] ?? times[0];
    const axis = { stroke: getColour("text-soft"), grid: { stroke: getColour("line"), width: 1 }, ticks: { show: false } };
    return new uPlot({
      width: container.clientWidth,
      height: 220,
      tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
      cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
      scales: {
        x: { range: (plot, from, to) => [from - width / 2, to + width / 2] },
        y: { range: (plot, from, to) => [0, Math.max(1, to * 1.08)] },
      },
      series: [
        { label: "from (UTC)", value: (plot, seconds) => formatTime(seconds ?? begin) },
        series("unknown", "warn", unknown),
        series("failed", "bad", failed),
        series("applied", "good", applied),
      ],
      axes: [
        { ...axis, grid: { show: false }, values: (plot, ticks) => ticks.map((tick, index) => label(tick, ticks[index - 1], width)) },
        { ...axis, size: 70, values: (plot, ticks) => ticks.map((tick) => (Number.isInteger(tick) ? formatCount(tick) : "")) },
      ],
    }, [times, totals, withFailed, applied], container);
  };

  for (const container of document.querySelectorAll("[data-chart]")) {
    let plot = draw(container);
    new ResizeObserver(() => plot?.setSize({ width: container.clientWidth, height: 220 })).observe(container);
    const redraw = () => {
      plot?.destroy();
      plot = draw(container);
    };
    document.addEventListener("theme", redraw);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
  }
});
