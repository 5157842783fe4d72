// @ts-check
// Applies the chosen theme before the first paint; lib/theme.js changes it.
{
  const theme = localStorage.getItem("callboard.theme");
  if (theme === "light" || theme === "dark") document.documentElement.dataset.theme = theme;
}
