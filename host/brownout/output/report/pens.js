// Two pens with the same interface, one for a canvas and one for SVG. A drawing is a function of a pen, so that the
// saved file matches the screen.
"use strict";

class CanvasPen {
  constructor(canvas, width, height) {
    const dots = window.devicePixelRatio || 1;
    canvas.width = Math.round(width * dots);
    canvas.height = Math.round(height * dots);
    canvas.style.height = height + "px";
    this.context = canvas.getContext("2d");
    this.context.scale(dots, dots);
  }
  box(x, y, width, height, color, opacity = 1) {
    this.context.globalAlpha = opacity;
    this.context.fillStyle = color;
    this.context.fillRect(x, y, width, height);
    this.context.globalAlpha = 1;
  }
  line(x1, y1, x2, y2, color, width = 1, opacity = 1) {
    this.context.globalAlpha = opacity;
    this.context.strokeStyle = color;
    this.context.lineWidth = width;
    this.context.beginPath();
    this.context.moveTo(x1, y1);
    this.context.lineTo(x2, y2);
    this.context.stroke();
    this.context.globalAlpha = 1;
  }
  dot(x, y, radius, color, filled = true) {
    this.context.beginPath();
    this.context.arc(x, y, radius, 0, 2 * Math.PI);
    this.context.lineWidth = 2;
    this.context[filled ? "fillStyle" : "strokeStyle"] = color;
    this.context[filled ? "fill" : "stroke"]();
  }
  text(x, y, words, color, anchor = "left") {
    this.context.font = "12px system-ui, sans-serif";
    this.context.textAlign = anchor;
    this.context.fillStyle = color;
    this.context.fillText(words, x, y);
  }
}

class SvgPen {
  constructor() {
    this.parts = [];
  }
  box(x, y, width, height, color, opacity = 1) {
    this.parts.push(`<rect x="${x.toFixed(1)}" y="${y.toFixed(1)}" width="${width.toFixed(1)}" height="${height.toFixed(1)}" fill="${color}" fill-opacity="${opacity}"/>`);
  }
  line(x1, y1, x2, y2, color, width = 1, opacity = 1) {
    this.parts.push(`<line x1="${x1.toFixed(1)}" y1="${y1.toFixed(1)}" x2="${x2.toFixed(1)}" y2="${y2.toFixed(1)}" stroke="${color}" stroke-width="${width}" stroke-opacity="${opacity}"/>`);
  }
  dot(x, y, radius, color, filled = true) {
    const paint = filled ? `fill="${color}"` : `fill="none" stroke="${color}" stroke-width="2"`;
    this.parts.push(`<circle cx="${x.toFixed(1)}" cy="${y.toFixed(1)}" r="${radius}" ${paint}/>`);
  }
  text(x, y, words, color, anchor = "left") {
    const safe = words.replace(/&/g, "&amp;").replace(/</g, "&lt;");
    const place = { left: "start", right: "end", center: "middle" }[anchor];
    this.parts.push(`<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" fill="${color}" text-anchor="${place}" font-family="system-ui, sans-serif" font-size="12">${safe}</text>`);
  }
  finished() {
    return this.parts.join("");
  }
}
