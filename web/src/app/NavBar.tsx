import { Link } from '@tanstack/react-router';
import { groups, type Noun } from './nav';
import classes from './NavBar.module.css';

export function NavBar({ project }: { project: string }) {
  return groups.map(({ title, nouns }) => (
    <div key={title}>
      <div className={classes.title} aria-hidden>
        {title}
      </div>
      <ul className={classes.list} aria-label={title}>
        {nouns.map((noun) => (
          <li key={noun.path}>
            <Entry noun={noun} project={project} />
          </li>
        ))}
      </ul>
    </div>
  ));
}

function Entry({ noun, project }: { noun: Noun; project: string }) {
  const { icon: Icon, Mark } = noun;
  return (
    <Link
      to={`/p/$project/${noun.path}` as '/p/$project/clusters'}
      params={{ project }}
      className={classes.link}
      activeProps={{ 'aria-current': 'page' }}
    >
      <Icon size={20} stroke={1.75} aria-hidden />
      <span className={classes.label}>{noun.label}</span>
      {Mark ? <Mark project={project} /> : null}
    </Link>
  );
}
