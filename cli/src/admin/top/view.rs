//! Rendering of [`Snapshot`] in a terminal.

use clap::ValueEnum as _;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Row, Table, Tabs, Wrap};
use scatterhoard_api::Level;

use super::snapshot::{COLUMNS, Member, Snapshot};
use crate::args::Pane;

/// State of the view that keys change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct View {
    /// Index in [`COLUMNS`]; `None`: sorted by name.
    pub(super) sorted_by: Option<usize>,
    pub(super) is_paused: bool,
    pub(super) pane: Pane,
    /// The table of the pane; `None` until it is loaded.
    pub(super) pane_text: Option<String>,
    /// Number of its rows above the visible ones.
    pub(super) scrolled_count: usize,
}

impl View {
    /// Selects the next column to the right, or to the left. After the last one follows the name.
    pub(super) fn select(&mut self, right: bool) {
        let places_count = COLUMNS.len() + 1;
        let place = self.sorted_by.map_or(0, |column| column + 1);
        let place = if right { place + 1 } else { place + places_count - 1 } % places_count;
        self.sorted_by = place.checked_sub(1);
    }

    /// Selects the pane that is this many places further.
    pub(super) fn switch_pane(&mut self, step: isize) {
        let panes = Pane::value_variants();
        self.pane = panes[(self.pane as isize + step).rem_euclid(panes.len() as isize) as usize];
        (self.pane_text, self.scrolled_count) = (None, 0);
    }

    /// Scrolls the pane down by this many rows, at most to its last one.
    pub(super) fn scroll(&mut self, step: isize) {
        let lines_count = self.pane_text.as_deref().unwrap_or_default().lines().count();
        self.scrolled_count =
            self.scrolled_count.saturating_add_signed(step).min(lines_count.saturating_sub(2));
    }

    /// The members in the selected order: the highest values first.
    fn sorted<'s>(&self, snapshot: &'s Snapshot) -> Vec<&'s Member> {
        let mut members: Vec<_> = snapshot.members.iter().collect();
        if let Some(column) = self.sorted_by {
            let value = |member: &Member| member.values[column].unwrap_or(-1.0);
            members.sort_by(|a, b| value(b).total_cmp(&value(a)));
        }
        members
    }

    pub(super) fn draw(&self, snapshot: &Snapshot, error: Option<&str>, frame: &mut Frame<'_>) {
        let members_height = u16::try_from(snapshot.members.len() + 2).unwrap_or(u16::MAX);
        let parts = [
            Constraint::Length(2),
            Constraint::Length(snapshot.moves.is_some().into()),
            Constraint::Length(members_height),
            Constraint::Length(1),
            Constraint::Min(0),
            Constraint::Length(1),
        ];
        let [summary, moves, members, tabs, pane, help] =
            Layout::vertical(parts).areas(frame.area());
        let (text, level) = match error {
            Some(error) => (error, Level::Critical),
            None => (snapshot.summary.as_str(), snapshot.level),
        };
        let color = match level {
            Level::Ok => Color::Green,
            Level::Warning | Level::Unknown => Color::Yellow,
            Level::Critical => Color::Red,
        };
        let bold = Style::new().fg(color).add_modifier(Modifier::BOLD);
        frame.render_widget(Paragraph::new(text).style(bold).wrap(Wrap { trim: true }), summary);
        frame.render_widget(Paragraph::new(snapshot.moves.as_deref().unwrap_or_default()), moves);
        frame.render_widget(self.table(snapshot), members);
        let names = Pane::value_variants().iter().filter_map(Pane::to_possible_value);
        let names = names.map(|name| name.get_name().replace('-', " "));
        frame.render_widget(Tabs::new(names).select(self.pane as usize), tabs);
        let mut lines = self.pane_text.as_deref().unwrap_or("loading").lines();
        let head = lines.next().map(|head| Line::styled(head, Modifier::BOLD));
        let rows = lines.skip(self.scrolled_count).map(Line::raw);
        frame.render_widget(Paragraph::new(head.into_iter().chain(rows).collect::<Vec<_>>()), pane);
        let pause = if self.is_paused { "p resume (paused)" } else { "p pause" };
        let keys = format!("q quit   {pause}   ← → sort   Tab next table   ↑ ↓ scroll");
        frame.render_widget(Paragraph::new(keys).style(Modifier::REVERSED), help);
    }

    fn table(&self, snapshot: &Snapshot) -> Table<'static> {
        let title = |column: Option<usize>, text: &str| match column == self.sorted_by {
            true => format!("{text}▾"),
            false => text.to_owned(),
        };
        let columns = COLUMNS.iter().enumerate().map(|(at, (text, _))| title(Some(at), text));
        let titles = [title(None, "MEMBER"), "STATE".to_owned()].into_iter().chain(columns);
        let head = Row::new(titles).style(Modifier::BOLD);
        let rows = self.sorted(snapshot).into_iter().map(|member| {
            let values = COLUMNS
                .iter()
                .zip(member.values)
                .map(|((_, format), value)| value.map_or_else(|| "-".to_owned(), format));
            let row =
                Row::new([member.name.clone(), member.state.clone()].into_iter().chain(values));
            let color = match member.state.as_str() {
                "active" => Color::Reset,
                "no response" => Color::Red,
                _ => Color::Yellow,
            };
            row.style(Style::new().fg(color))
        });
        let name_width = snapshot.members.iter().map(|it| it.name.chars().count()).max();
        let name_width = u16::try_from(name_width.unwrap_or(0).clamp(7, 30)).unwrap_or(7);
        let widths = [name_width, 11]
            .into_iter()
            .chain(COLUMNS.map(|(title, _)| (title.len() as u16 + 1).max(5)));
        Table::new(rows, widths.map(Constraint::Length)).header(head)
    }
}
