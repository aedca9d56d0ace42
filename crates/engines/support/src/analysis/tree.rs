//! Turns an engine's plan into steps with their shares of the cost, and finds its full scans.

use super::{conditions::IndexTarget, tokens::is_name};
use mainstay_model::{
    browse::truncate_chars,
    query_analysis::{QueryPlan, QueryPlanStep},
};

const MAX_STEPS: usize = 500;
const MAX_TEXT_CHARS: usize = 1_000;
/// The number of full scans for which an index is considered.
const MAX_SCANS: usize = 5;
/// A smaller table is scanned about as fast as an index is searched.
const MIN_ROWS: u64 = 1_000;
/// An index does not help a condition that matches a larger share of the table. The limit is above
/// a third, which planners assume for a range that they know nothing about.
const MAX_MATCHING_SHARE: f64 = 0.35;
/// A scan with a smaller share of the cost is not why the query is slow.
const MIN_EXPLAINED_PERCENT: f64 = 10.0;

/// A step of a plan with its inputs.
#[derive(Debug, Clone, Default)]
pub struct PlanTree {
    pub operation: String,
    pub detail: Option<String>,
    pub rows: Option<f64>,
    /// The cost, including that of the inputs. `None` stands for the sum of the inputs.
    pub cost: Option<f64>,
    /// Whether the step runs once for each row of its parent, whose cost then includes the
    /// repetitions.
    pub is_repeated: bool,
    /// The table that it reads in full.
    pub scan: Option<ScannedRelation>,
    pub conditions: Vec<PlanCondition>,
    pub inputs: Vec<PlanTree>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScannedRelation {
    pub schema: Option<String>,
    pub table: String,
    /// The name by which conditions refer to it.
    pub alias: String,
}

#[derive(Debug, Clone, PartialEq)]
pub struct PlanCondition {
    pub text: String,
    /// The rows that meet it. `None` if the engine only guesses.
    pub rows: Option<f64>,
}

/// A table that a plan reads in full.
#[derive(Debug, Clone)]
pub struct FullScan {
    pub relation: ScannedRelation,
    /// The scan's own conditions, and then those of the steps that it feeds, such as joins.
    conditions: Vec<PlanCondition>,
    cost_percent: f64,
}

impl FullScan {
    /// Returns the statement that creates an index in place of this scan. Returns `None` if the
    /// table is small, or if no selective condition suggests one. `tokens` splits a condition in
    /// the engine's dialect.
    pub fn index(&self, target: &IndexTarget, tokens: fn(&str) -> Vec<&str>) -> Option<String> {
        if target.rows < MIN_ROWS {
            return None;
        }
        let alias = Some(self.relation.alias.as_str());
        self.conditions
            .iter()
            .filter(|condition| condition.is_selective(target))
            .find_map(|condition| target.index_for(&tokens(&condition.text), alias))
    }

    /// Adds an index in place of this scan to the plan, or a note on why there is none.
    pub fn advise(
        &self,
        target: &IndexTarget,
        tokens: fn(&str) -> Vec<&str>,
        plan: &mut QueryPlan,
    ) {
        let (list, advice) = match self.index(target, tokens) {
            Some(index) => (&mut plan.suggested_indexes, Some(index)),
            None => (&mut plan.notes, self.explain_missing_index(target, tokens)),
        };
        if let Some(advice) = advice.filter(|advice| !list.contains(advice)) {
            list.push(advice);
        }
    }

    /// Explains why no index is suggested. `None` if the scan is small, cheap or without a
    /// condition.
    fn explain_missing_index(
        &self,
        target: &IndexTarget,
        tokens: fn(&str) -> Vec<&str>,
    ) -> Option<String> {
        if target.rows < MIN_ROWS || self.cost_percent < MIN_EXPLAINED_PERCENT {
            return None;
        }
        let alias = self.relation.alias.as_str();
        let condition = self
            .conditions
            .iter()
            .find(|condition| tokens(&condition.text).iter().any(|token| is_name(token, alias)))?;
        let reason = if !condition.is_selective(target) {
            "the planner expects a large part of the table to match; consider a narrower condition"
        } else if target.has_index_for(&tokens(&condition.text), Some(alias)) {
            "the planner did not choose the index that exists; consider updating the table's statistics with ANALYZE"
        } else {
            "an ordinary index on a column does not serve the condition; if it compares an expression such as lower(name), consider an index on that expression"
        };
        Some(format!(
            "no index is suggested for the full scan of {}, because {reason}",
            self.relation.table
        ))
    }
}

impl PlanCondition {
    /// Whether few enough rows match for an index to help. An unknown number counts as few.
    fn is_selective(&self, target: &IndexTarget) -> bool {
        self.rows.is_none_or(|rows| rows <= target.rows as f64 * MAX_MATCHING_SHARE)
    }
}

#[derive(Default)]
struct Flattened {
    steps: Vec<QueryPlanStep>,
    scans: Vec<FullScan>,
}

impl PlanTree {
    pub fn total_cost(&self) -> f64 {
        self.cost.unwrap_or_else(|| self.cost_of_inputs())
    }

    pub fn cost_of_inputs(&self) -> f64 {
        self.inputs.iter().map(PlanTree::total_cost).sum()
    }

    /// Writes the steps into `plan`, and returns the costliest full scans.
    pub fn flatten_into(&self, plan: &mut QueryPlan) -> Vec<FullScan> {
        let mut flat = Flattened::default();
        self.visit(&mut flat, 0, 100.0, &[]);
        let Flattened { mut steps, mut scans } = flat;
        // A plan without any cost has no shares to show.
        if self.total_cost().max(self.cost_of_inputs()) > 0.0 {
            let share = |step: &QueryPlanStep| step.cost_percent.unwrap_or(0.0);
            let highest = steps.iter().map(share).fold(0.0, f64::max);
            if let Some(step) = steps.iter_mut().find(|step| share(step) >= highest) {
                step.is_costliest = true;
            }
        } else {
            steps.iter_mut().for_each(|step| step.cost_percent = None);
        }
        if steps.len() > MAX_STEPS {
            plan.notes.push(format!(
                "the plan has {} steps; only the first {MAX_STEPS} and the costliest are shown",
                steps.len()
            ));
            let rest = steps.split_off(MAX_STEPS);
            steps.extend(rest.into_iter().filter(|step| step.is_costliest));
        }
        plan.steps = steps;
        scans.sort_by(|a, b| b.cost_percent.total_cmp(&a.cost_percent));
        scans.truncate(MAX_SCANS);
        scans
    }

    /// Divides `percent` between this step and its inputs. Inputs can cost more than their step, as
    /// below a limit; they are then scaled down.
    fn visit(
        &self,
        flat: &mut Flattened,
        depth: u32,
        percent: f64,
        parent_conditions: &[&PlanCondition],
    ) {
        let input_cost = self.cost_of_inputs();
        let total = self.total_cost().max(input_cost);
        let scale = if total > 0.0 { percent / total } else { 0.0 };
        let remaining_percent = (percent - input_cost * scale).max(0.0);
        // The step's own share goes to its costliest repeated input if it has one, because that
        // share is the cost of the repetitions.
        let repeated_input = (0..self.inputs.len())
            .filter(|i| self.inputs[*i].is_repeated)
            .max_by(|a, b| self.inputs[*a].total_cost().total_cmp(&self.inputs[*b].total_cost()));
        let own_percent = if repeated_input.is_some() { 0.0 } else { remaining_percent };
        flat.steps.push(QueryPlanStep {
            depth,
            operation: truncate_chars(&self.operation, MAX_TEXT_CHARS),
            detail: self.detail.as_deref().map(|detail| truncate_chars(detail, MAX_TEXT_CHARS)),
            rows: self.rows,
            cost_percent: Some(own_percent),
            is_costliest: false,
        });
        let conditions =
            Vec::from_iter(self.conditions.iter().chain(parent_conditions.iter().copied()));
        if let Some(relation) = self.scan.clone() {
            let conditions = conditions.iter().copied().cloned().collect();
            flat.scans.push(FullScan { relation, conditions, cost_percent: own_percent });
        }
        for (i, input) in self.inputs.iter().enumerate() {
            let repetitions = if repeated_input == Some(i) { remaining_percent } else { 0.0 };
            input.visit(flat, depth + 1, input.total_cost() * scale + repetitions, &conditions);
        }
    }

    /// Returns one line for each step, for tests of the engines' parsers. A star marks the
    /// costliest.
    pub fn outline(&self) -> Vec<String> {
        let mut plan = QueryPlan::default();
        self.flatten_into(&mut plan);
        let line = |step: &QueryPlanStep| {
            let mark = if step.is_costliest { " *" } else { "" };
            format!("{}{}{mark}", "  ".repeat(step.depth as usize), step.operation)
        };
        plan.steps.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::conditions::KeyColumn, *};

    fn step(cost: f64, inputs: Vec<PlanTree>) -> PlanTree {
        PlanTree { cost: Some(cost), inputs, ..PlanTree::default() }
    }

    fn shares(tree: &PlanTree) -> Vec<Option<f64>> {
        let mut plan = QueryPlan::default();
        tree.flatten_into(&mut plan);
        plan.steps.iter().map(|step| step.cost_percent).collect()
    }

    #[test]
    fn each_step_has_its_own_share_of_the_cost() {
        let sort = step(200.0, vec![step(50.0, vec![])]);
        assert_eq!(shares(&sort), [Some(75.0), Some(25.0)]);
        let limit = step(1.0, vec![sort]);
        assert_eq!(shares(&limit), [Some(0.0), Some(75.0), Some(25.0)]);
        let inner = PlanTree { is_repeated: true, ..step(1.0, vec![]) };
        let join = step(100.0, vec![step(10.0, vec![]), inner]);
        assert_eq!(shares(&join), [Some(0.0), Some(10.0), Some(90.0)]);
        assert_eq!(shares(&PlanTree::default()), [None]);
    }

    #[test]
    fn a_long_plan_keeps_its_costliest_step() {
        let inputs = (1..=600).map(|n| step(if n == 600 { 99.0 } else { 1.0 }, vec![])).collect();
        let mut plan = QueryPlan::default();
        PlanTree { inputs, ..PlanTree::default() }.flatten_into(&mut plan);
        assert_eq!((plan.steps.len(), plan.notes.len()), (MAX_STEPS + 1, 1));
        assert!(plan.steps[MAX_STEPS].is_costliest);
    }

    fn tokens(text: &str) -> Vec<&str> {
        text.split(' ').collect()
    }

    #[test]
    fn a_large_filtered_scan_gets_an_index_or_the_reason_for_none() {
        let column = |name: &str| KeyColumn {
            name: name.into(),
            sql: name.into(),
            is_text: false,
            leads_index: name == "id",
        };
        for (text, matching, rows, indexes, reason) in [
            ("o . email = 1", 5.0, 100_000, 1, None),
            ("lower ( o . email ) = 1", 5.0, 100_000, 0, Some("an index on that expression")),
            ("o . email = 1", 90_000.0, 100_000, 0, Some("a narrower condition")),
            ("o . id = 1", 5.0, 100_000, 0, Some("ANALYZE")),
            ("lower ( o . email ) = 1", 5.0, 100, 0, None),
            ("other . email = 1", 5.0, 100_000, 0, None),
        ] {
            let columns = ["id", "email"].map(column).into();
            let target = IndexTarget { rows, columns, create: "INDEX".into() };
            let tree = PlanTree {
                scan: Some(ScannedRelation {
                    schema: None,
                    table: "orders".into(),
                    alias: "o".into(),
                }),
                conditions: vec![PlanCondition { text: text.into(), rows: Some(matching) }],
                ..step(10.0, vec![])
            };
            let mut plan = QueryPlan::default();
            for scan in tree.flatten_into(&mut plan) {
                scan.advise(&target, tokens, &mut plan);
            }
            assert_eq!(plan.suggested_indexes.len(), indexes, "{text}");
            assert_eq!(plan.notes.len(), usize::from(reason.is_some()), "{text}");
            assert!(reason.is_none_or(|reason| plan.notes[0].contains(reason)), "{:?}", plan.notes);
        }
    }
}
