// Draws the charts of the home page from the data of _activity.html.
// Failures have a chart and a scale of their own, so that one of them is visible beside thousands of writes.
"use strict";

(() => {
  const AXIS_WIDTH = 56;
  let container = null;
  let drawnData = null;
  let bars = [];

  // A canvas cannot resolve the style sheet's light-dark() colours, but an element can.
  const getColour = (name) => {
    container.style.borderColor = `var(--${name})`;
    return getComputedStyle(container).borderColor;
  };

  // A count of zero becomes null, which has no bar. Any other count gets a visible one.
  const buildDataset = (label, source, colour, count) => ({
    label,
    data: bars.map((bar) => (Object.hasOwn(bar.sources, source) && count(bar.sources[source])) || null),
    backgroundColor: getColour(colour),
    minBarLength: 3,
    maxBarThickness: 40,
  });

  const findBar = (chart, event) => {
    const [element] = chart.getElementsAtEventForMode(event, "index", { intersect: false }, false);
    const bar = bars[element?.index];
    return bar && Object.keys(bar.sources).length > 0 ? bar : null;
  };

  const drawChart = (id, datasets, { showTimes, maxTicks }) => {
    const ticks = { color: getColour("text-soft") };
    new Chart(id, {
      type: "bar",
      data: { labels: bars.map((bar) => bar.label), datasets },
      options: {
        animation: false,
        locale: "en",
        maintainAspectRatio: false,
        // The whole column responds, because a bar may be only a few pixels high.
        interaction: { mode: "index", intersect: false },
        onHover: (event, _, chart) => { chart.canvas.style.cursor = findBar(chart, event) ? "pointer" : ""; },
        onClick: (event, _, chart) => {
          const bar = findBar(chart, event);
          if (bar) location.assign(bar.url);
        },
        plugins: { legend: { display: false }, tooltip: { filter: (item) => item.raw !== null } },
        // Fixed margins keep the columns of the two charts aligned.
        layout: { autoPadding: false, padding: { right: 24, top: 8, bottom: showTimes ? 0 : 8 } },
        scales: {
          x: {
            stacked: true,
            grid: { display: false },
            border: { color: getColour("line-strong") },
            ticks: { ...ticks, display: showTimes, maxRotation: 0, autoSkipPadding: 24 },
            afterFit: (scale) => { scale.paddingLeft = scale.paddingRight = 0; },
          },
          y: {
            stacked: true,
            suggestedMax: 1,
            grid: { color: getColour("line") },
            border: { display: false },
            ticks: { ...ticks, precision: 0, maxTicksLimit: maxTicks },
            afterFit: (scale) => { scale.width = AXIS_WIDTH; },
          },
        },
      },
    });
  };

  const draw = () => {
    for (const chart of Object.values(Chart.instances)) chart.destroy();
    container = document.querySelector("[data-chart]");
    drawnData = container?.dataset.chart;
    if (container === null) return;
    const data = JSON.parse(drawnData);
    const { sources, colours } = data;
    bars = data.bars;
    const applied = sources.map((source) => buildDataset(source, source, colours[source], (counts) => counts.applied));
    const failed = sources.flatMap((source) => [
      buildDataset(`${source}, failed`, source, "failure", (counts) => counts.failed),
      buildDataset(`${source}, in doubt`, source, "doubt", (counts) => counts.unknown),
    ]);
    // The page omits an empty chart of failures. The lowest chart shows the times.
    const hasFailures = document.getElementById("failed-chart") !== null;
    drawChart("applied-chart", applied, { showTimes: !hasFailures, maxTicks: 5 });
    if (hasFailures) drawChart("failed-chart", failed, { showTimes: true, maxTicks: 3 });
  };

  document.documentElement.dataset.drawsCharts = "";
  Chart.defaults.font.family = getComputedStyle(document.body).fontFamily;
  draw();
  document.addEventListener("htmx:after:swap", () => {
    if (document.querySelector("[data-chart]")?.dataset.chart !== drawnData) draw();
  });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
  new MutationObserver(draw).observe(document.documentElement, { attributeFilter: ["data-theme"] });
})();
