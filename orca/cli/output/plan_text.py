"""Print a plan that a node has put into words."""

from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.model.projects.views import ActionPlan
from orca.model.wording import PlanText


def show_plan_text(text: PlanText, console: Console) -> None:
    """Print the table, the lines and the warnings."""
    if text.columns:
        rows = [[clean(cell) for cell in row] for row in text.rows]
        console.table([Column(clean(title).upper()) for title in text.columns], rows)
    for line in text.lines:
        console.line(clean(line))
    for warning in text.warnings:
        console.warning(clean(warning))


def show_dry_run(plan: ActionPlan, console: Console) -> None:
    """Print a plan that is not carried out."""
    if console.as_json:
        console.data(plan)
        return
    show_plan_text(plan.text, console)
    console.line(clean(f"without --dry-run, this {plan.text.effect}"), "bold")
