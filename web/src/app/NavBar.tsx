import { Link } from '@tanstack/react-router';
import { groups, type Noun } from './nav';
import classes from './NavBar.module.css';

interface Props {
  project: string;
  /** Called for every click on an entry, also on that of the current page. */
  onNavigate: () => void;
}

export function NavBar({ project, onNavigate }: Props) {
  return groups.map(({ title, nouns }) => (
    <div key={title}>
      <div className={classes.title} aria-hidden>
        {title}
      </div>
      <ul className={classes.list} aria-label={title}>
        {nouns.map((noun) => (
          <li key={noun.path}>
            <Entry noun={noun} project={project} onNavigate={onNavigate} />
          </li>
        ))}
      </ul>
    </div>
  ));
}

function Entry({ noun, project, onNavigate }: Props & { noun: Noun }) {
  const { icon: Icon, Mark } = noun;
  return (
    <Link
      to={`/p/$project/${noun.path}` as '/p/$project/clusters'}
      params={{ project }}
      className={classes.link}
      onClick={onNavigate}
      activeProps={{ 'aria-current': 'page' }}
    >
      <Icon size={20} stroke={1.75} aria-hidden />
      <span className={classes.label}>{noun.label}</span>
      {Mark ? <Mark project={project} /> : null}
    </Link>
  );
}
